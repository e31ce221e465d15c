//! Recovers from a lost quorum with the member's own data, at a revision and a term that no client
//! has seen.
//!
//! Before the member serves anything, it runs once as the only member, so that it applies its whole
//! log. Then it purges that log and changes the store. No other member exists at that point, and
//! all later ones start from a snapshot, so the change needs no log entry.

use crate::{cluster, member::restart};
use anyhow::anyhow;
use chrono::Utc;
use std::{io, time::Duration};
use sternpost_backup::unused_revision;
use sternpost_config::Config;
use sternpost_datadir::{bootstrap::DataDir, start::BY_FLAG};
use sternpost_process::descriptors;
use sternpost_raft::{RaftNode, Stores, purge_log};
use sternpost_storage::{Importer, StorageOptions};
use tokio::runtime::Builder;

/// How often to check whether the log is applied.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Executes a recovery that `cluster recover` or `--force-new-cluster` has requested. `open` opens the
/// node.
pub fn recover(
    config: &Config,
    dir: &DataDir,
    open: impl FnOnce(&Config) -> anyhow::Result<RaftNode>,
) -> anyhow::Result<()> {
    let failed = |error: &dyn std::fmt::Display| anyhow!("can't recover the cluster: {error}");
    let requested = restart::requested_recovery(&dir.member).map_err(|error| failed(&error))?;
    let known = requested.unwrap_or(BY_FLAG);
    // Once the node is open, the data no longer shows that it has had other voters.
    restart::request_recovery(&dir.member, known).map_err(|error| failed(&error))?;
    let opened = open(&Config {
        force_new_cluster: true,
        ..config.clone()
    });
    if opened.is_err() && requested.is_none() {
        // Otherwise a start without the flag would remove all other members.
        restart::end_recovery(&dir.member).map_err(|error| failed(&error))?;
    }
    let node = opened?;
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime?.block_on(apply_log_and_stop(&node));
    let view = node.reads().view();
    let lineage = cluster::forced_timeline(&view, node.identity().cluster_id);
    let (applied, before) = (view.applied().unwrap_or_default(), view.revision());
    // Both keep the store open.
    drop((view, node));
    purge_log(&dir.wal, applied).map_err(|error| failed(&error))?;
    let options = store_options(config, dir).map_err(|error| failed(&error))?;
    let revision = unused_revision(known.max(before), Utc::now());
    Importer::raise_revision(&options, revision, lineage).map_err(|error| failed(&error))?;
    restart::end_recovery(&dir.member).map_err(|error| failed(&error))?;
    tracing::warn!(
        before,
        revision,
        "membership: raised the revision and compacted the history"
    );
    Ok(())
}

fn store_options(config: &Config, dir: &DataDir) -> io::Result<StorageOptions> {
    let store = Stores::new(&dir.state).newest()?;
    Ok(StorageOptions {
        open_files_max: descriptors::tables_max(),
        ..StorageOptions::with_cache(store, config.memory().cache as usize)
    })
}

async fn apply_log_and_stop(node: &RaftNode) {
    let term = node.raise_term().await;
    let is_applied = || {
        let applied = node.reads().view().applied();
        applied.is_some_and(|it| it.term >= term && it.index + 1 == node.log_range().end)
    };
    while !(node.status().leadership.leads && is_applied()) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    node.shutdown().await;
}
