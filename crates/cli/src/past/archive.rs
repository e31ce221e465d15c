//! The history in the backups of a running cluster.

use super::{Change, Keys, Live};
use crate::{
    backup::{Backups, IdentityFlag, Recovery, TimelineFlag},
    remote::{KeyError, RemoteError},
};
use anyhow::{Context as _, ensure};
use clap::Args;
use sternpost_backup::{Location, RestoreGoal};
use sternpost_datadir::snapshot::Compactions;
use sternpost_proto::internal::History;
use sternpost_storage::terms::shared_revision;
use tokio::runtime::Runtime;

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
    /// The last one that the cluster has had too.
    pub last: i64,
    /// Whether the backups go on after `last`, with changes that the cluster may never have had.
    pub has_parted: bool,
}

impl Span {
    /// Fails if a revision is outside.
    pub fn check_has(self, revision: i64) -> anyhow::Result<()> {
        let Self { first, last, .. } = self;
        ensure!(
            revision <= last || !self.has_parted,
            "the backups after revision {last} aren't known to be this cluster's history, as after a rollback: correct --url or --timeline"
        );
        ensure!(
            first <= revision,
            "the backups have the history without a gap only from revision {first} on: use `backup extract --into`"
        );
        ensure!(
            revision <= last,
            "the backups end at revision {last}: wait for the archive, or use `backup extract --into`"
        );
        Ok(())
    }
}

impl ArchiveFlags {
    /// Whether a location is named.
    pub fn is_set(&self) -> bool {
        self.url.is_some()
    }

    /// Visits the archived changes that the cluster has had, with their times if these are known.
    /// They begin before the revision `from`, if the backups reach back that far without a gap. The
    /// user must have the permission to read `keys`.
    pub fn read(
        &self,
        runtime: &Runtime,
        live: &Live<'_>,
        keys: &Keys,
        from: i64,
        mut visit: impl FnMut(Change, Option<i64>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Span> {
        let source = self.open(runtime.block_on(live.probe(keys, 0))?.cluster_id)?;
        let newest = source.target(&source.scope, Some(RestoreGoal::Latest))?;
        // After the listing, so that the terms include all that is archived.
        let own = runtime.block_on(terms(live))?;
        let compacted = runtime.block_on(live.compact_revision(keys))?;
        let mut plan = newest.end_with_archive(compacted, |last| {
            Ok(shared_revision(&own, &source.history_in(last)?))
        })?;
        plan.begin_before(from);
        let mut recovery = Recovery::of(&source, plan)?;
        let shared = shared_revision(&own, &recovery.history()?).context(
            "the backups aren't known to be this cluster's history, as after a restore from another \
             source: correct --url or --timeline, or use `backup extract --into`",
        )?;
        let first = Compactions::of(&recovery.base.file)?.scheduled.max(1) + 1;
        recovery.each_change(&mut |after, unix_millis| {
            if after.mod_revision > shared {
                return Ok(());
            }
            let before = None;
            visit(Change { after, before }, unix_millis)
        })?;
        let reached = recovery.reached.revision;
        Ok(Span {
            first,
            last: reached.min(shared),
            has_parted: reached > shared,
        })
    }

    fn open(&self, cluster_id: u64) -> anyhow::Result<Backups> {
        let location = Location::parse(self.url.as_deref().unwrap_or_default())?;
        let mut source = Backups::open(&location, self.timeline.timeline, self.identity.keys()?)?;
        let cluster = format!("{cluster_id:016x}");
        ensure!(
            source.timelines().any(|it| it.cluster == cluster),
            "--url has no backups of the cluster {cluster}: correct --url or --endpoints"
        );
        source.scope.cluster = Some(cluster);
        Ok(source)
    }
}

/// The cluster's terms. Its ID and its revisions repeat after a rollback, and even its keys may. So
/// only the terms tell its backups from those of lost writes.
async fn terms(live: &Live<'_>) -> anyhow::Result<History> {
    let own = match live.endpoint.terms().await {
        Err(RemoteError::Unimplemented) => History::default(),
        other => other.map_err(KeyError::from)?,
    };
    ensure!(
        !own.applied.is_empty(),
        "only a cluster whose members all run this version of Sternpost can confirm that backups \
         are its own: use `backup extract --into`"
    );
    Ok(own)
}
