//! The steps of a start, which [`crate::start`] chooses among.
//!
//! - A member with a log restarts. The log has the members and their IDs, so the initial cluster flags
//!   have no effect.
//! - All founders of a cluster derive the same IDs and the same first log entry from their flags. They
//!   refuse if a listed member answers with the data of another cluster.
//! - A member that was added to a running cluster asks the listed members for its ID.
//! - etcd's data is taken over, and then the member restarts.
//!
//! A member that has lost its data must never start under its old ID: it has forgotten its votes,
//! so it could vote twice in one term.

mod aside;
mod data_dir;
mod directory;
mod discovery;
mod etcd;
mod first;
mod forced_at;
mod ids;
mod join;
mod member_list;
mod mixed;
mod others;
mod pending_takeover;
mod presence;
mod restore;
mod rivals;
mod round;
mod stopped;
mod urls;

pub use aside::retire;
pub use data_dir::DataDir;
pub use discovery::{client_urls, discover};
pub use etcd::unlock_etcd;
pub(crate) use first::default_identity;
pub use first::{has_served, restart};
pub use ids::added_member_id;
pub use member_list::AskEtcd;
pub use mixed::prepare_mixed;
pub use others::others_run;
pub use presence::PresenceCheck;
pub use restore::restore;
pub(crate) use rivals::rival_error;
pub use rivals::{RivalCheck, leave_behind};
pub use stopped::StoppedMember;

use crate::{
    inventory::Inventory,
    takeover::{lockout::Lockout, placeholder},
};
use std::sync::Arc;
use sternpost_config::{ClusterState, Config};
use sternpost_process::descriptors;
use sternpost_raft::{
    Bootstrap, NodeOptions, Observer, RaftNode,
    peer::{GrpcTransport, Transport},
};
use sternpost_storage::{Compression, Durability, StorageOptions};

/// Validates the initial cluster flags for a first start, without contacting other members.
pub fn check(config: &Config) -> anyhow::Result<()> {
    let is_first = Inventory::of_config(config).is_ok_and(|it| !it.has_data());
    let is_listed = config.discovery_srv.is_empty() && config.discovery_endpoints.is_empty();
    if !(is_first && is_listed && config.sternpost_join.is_empty()) {
        return Ok(());
    }
    match config.initial_cluster_state {
        ClusterState::New => first::initial_identity(config).map(drop),
        ClusterState::Existing => join::listed(config).map(drop),
    }
}

/// Finds the identity of a member without data. `members` is the transport to the other members. If a joining
/// member finds etcd at their peer URLs, it calls `ask_etcd` with those URLs for the member list.
/// On failure, returns a one-sentence message.
pub fn identify(
    config: &Config,
    dir: &DataDir,
    members: &GrpcTransport,
    ask_etcd: AskEtcd<'_>,
) -> anyhow::Result<Bootstrap> {
    match config.initial_cluster_state {
        ClusterState::New => first::new_cluster(config, members, ask_etcd),
        ClusterState::Existing => {
            let joined = join::existing_cluster(config, members, ask_etcd);
            // The errors have etcd's texts, which name no remedy.
            let (bootstrap, is_mixed) =
                joined.inspect_err(|_| tracing::warn!("{}", join::ADVICE))?;
            if is_mixed {
                prepare_mixed(dir, bootstrap.identity())?;
            }
            Ok(bootstrap)
        }
    }
}

/// Opens the node in a data directory. `observer` receives the node's events.
pub fn open_node(
    bootstrap: Bootstrap,
    config: &Config,
    dir: &DataDir,
    observer: Arc<dyn Observer>,
    transport: Arc<dyn Transport>,
) -> anyhow::Result<RaftNode> {
    let durability = if config.unsafe_no_fsync {
        Durability::UnsafeNoFsync
    } else {
        Durability::Synced
    };
    let lockout = Lockout::arm(&dir.member, &dir.wal)?;
    let may_run_etcd = lockout.is_some();
    let options = NodeOptions {
        wal_dir: dir.wal.clone(),
        storage: StorageOptions {
            durability,
            open_files_max: descriptors::tables_max(),
            compression: match config.sternpost_compression {
                sternpost_config::Compression::Keep => None,
                sternpost_config::Compression::Lz4 => Some(Compression::Lz4),
                sternpost_config::Compression::Zstd => Some(Compression::Zstd),
            },
            value_cache_bytes: config.memory().values as usize,
            keeps_journal: !config.sternpost_backup_url.is_empty()
                && !config.sternpost_backup_archive_interval.is_zero(),
            ..StorageOptions::with_cache(&dir.state, config.memory().cache as usize)
        },
        bootstrap,
        force_new_cluster: config.force_new_cluster,
        heartbeat_interval: config.heartbeat_interval,
        election_timeout: config.election_timeout,
        leader_preference: sternpost_raft::LeaderPreference {
            priority: config.sternpost_leader_priority,
            move_leader_hold: config.sternpost_move_leader_hold,
        },
        snapshot_entries: config.snapshot_count,
        catchup_entries: config.snapshot_catchup_entries,
        unsafe_no_fsync: config.unsafe_no_fsync,
        compaction_batch: config.compaction_batch(),
        compaction_sleep: config.compaction_sleep(),
        append_guard: lockout.map(|lockout| Arc::new(lockout) as _),
        transport,
        observer,
    };
    let node = RaftNode::open(options)?;
    // Not earlier, because tools take the file as the sign of a member that has joined.
    if !may_run_etcd {
        placeholder::install(&dir.member);
    }
    Ok(node)
}
