//! The history in the backups of a running cluster.

use super::Change;
use crate::backup::{Backups, IdentityFlag, Recovery, TimelineFlag};
use anyhow::ensure;
use clap::Args;
use sternpost_backup::{Location, RestoreGoal};
use sternpost_datadir::snapshot::Compactions;
use sternpost_proto::etcdserverpb::ResponseHeader;

/// The flags for the part of the history that is compacted.
#[derive(Args, Debug)]
pub struct ArchiveFlags {
    /// Directory or URL of the cluster's backups, for revisions that are compacted
    #[arg(long)]
    url: Option<String>,
    #[command(flatten)]
    timeline: TimelineFlag,
    #[command(flatten)]
    identity: IdentityFlag,
}

/// The revisions of which the backups have every change.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    /// The first one. The backups also have the keys as they were before it.
    pub first: i64,
    /// The last one.
    pub last: i64,
}

impl ArchiveFlags {
    /// Whether a location is named.
    pub fn is_set(&self) -> bool {
        self.url.is_some()
    }

    /// Visits the changes up to the newest archived one, with their times if these are known. They
    /// begin before the revision `from`, if the backups reach back that far without a gap. `live`
    /// is a response of the cluster, which has the changes after the revision `compacted`.
    pub fn read(
        &self,
        live: &ResponseHeader,
        compacted: i64,
        from: i64,
        mut visit: impl FnMut(Change, Option<i64>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Span> {
        let location = Location::parse(self.url.as_deref().unwrap_or_default())?;
        let mut source = Backups::open(&location, self.timeline.timeline, self.identity.keys()?)?;
        let cluster = format!("{:016x}", live.cluster_id);
        ensure!(
            source.timelines().any(|it| it.cluster == cluster),
            "--url has no backups of the cluster {cluster}: correct --url or --endpoints"
        );
        source.scope.cluster = Some(cluster);
        let newest = source.target(&source.scope, Some(RestoreGoal::Latest))?;
        let plan = newest.end_with_archive(&source.repository, compacted..=live.revision);
        let mut plan = source.runtime.block_on(plan)?;
        plan.begin_before(from);
        let mut recovery = Recovery::of(&source, plan)?;
        let first = Compactions::of(&recovery.base.file)?.scheduled.max(1) + 1;
        recovery.each_change(&mut |after, unix_millis| {
            let before = None;
            visit(Change { after, before }, unix_millis)
        })?;
        let last = recovery.reached.revision;
        Ok(Span { first, last })
    }
}
