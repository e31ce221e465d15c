//! What the store and the log of a stopped member say together. Few starts need that.

use crate::{inventory::Inventory, snapshot::Keyless};
use sternpost_process::descriptors;
use sternpost_proto::internal::timeline::Cause;
use sternpost_raft::IntactLog;
use sternpost_storage::{LogMark, ReadView, StorageOptions, offline::Replay};

const CACHE_BYTES: usize = 8 << 20;

/// The cluster, as the member knows it after its last entry.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    /// The cluster ID.
    pub cluster_id: u64,
    /// The last entry.
    pub last: LogMark,
    /// The member's own peer URLs.
    pub own: Vec<String>,
    /// Whether another member votes.
    pub has_other_voters: bool,
    /// The peer URLs of the other voters. The only voter has those of its learners.
    pub others: Vec<String>,
    /// Whether the cluster, or one that it was restored from, was ever forced.
    pub was_forced: bool,
    /// Whether it has one member, and no client has written to it.
    pub is_unused: bool,
}

impl Stored {
    /// Applies the log in memory. Damage is left for the start to report.
    pub(super) fn read(found: &Inventory) -> anyhow::Result<Self> {
        let options = options(found);
        let inspected = sternpost_raft::inspect(&found.wal, &options, false, &mut |_| {})?;
        let state = IntactLog::replay(&[&inspected.log], found.has_store().then_some(&options))?;
        let (Some(own), Some(state)) = (inspected.identity, state) else {
            return Ok(Self::default());
        };
        let view = &state.view;
        let others = view.members().iter().filter(|it| it.0.0 != own.member_id);
        let (voters, learners): (Vec<_>, Vec<_>) =
            others.map(|it| &it.1).partition(|it| it.votes());
        let others = if voters.is_empty() {
            &learners
        } else {
            &voters
        };
        let listed = view.members().iter().filter(|it| it.0.0 == own.member_id);
        Ok(Self {
            cluster_id: own.cluster_id,
            last: view.applied().unwrap_or_default(),
            own: listed.flat_map(|it| it.1.peer_urls.clone()).collect(),
            has_other_voters: !voters.is_empty(),
            others: others.iter().flat_map(|it| it.peer_urls.clone()).collect(),
            was_forced: view.lineage().iter().any(|it| it.cause() == Cause::Forced),
            is_unused: inspected.damage.is_empty()
                && !inspected.log.has_writes()
                && is_unused(view)?,
        })
    }

    /// A quick test of the store alone, which most clusters fail.
    pub(super) fn may_be_unused(found: &Inventory) -> anyhow::Result<bool> {
        is_unused(&Replay::open(Some(&options(found)))?.finish())
    }
}

fn is_unused(view: &ReadView) -> anyhow::Result<bool> {
    Ok(view.revision() == 1
        && view.members().len() <= 1
        && view.limits().rules().is_empty()
        && Keyless::of_view(view)?.is_empty())
}

fn options(found: &Inventory) -> StorageOptions {
    StorageOptions {
        open_files_max: descriptors::tables_max(),
        ..StorageOptions::with_cache(&found.store, CACHE_BYTES)
    }
}
