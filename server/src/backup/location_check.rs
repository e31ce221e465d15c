//! Checks that the location still restores the newest state, and that the timeline's files are
//! states of this cluster.

use super::{increments, own_hosts, session::BackupSession};
use crate::cluster::{self, Rollback};
use anyhow::anyhow;
use std::{collections::BTreeMap, io, time::Duration};
use sternpost_backup::{Catalog, Name, Repository, Timeline};
use sternpost_storage::{
    StatePoint,
    terms::{Relation, compare},
};
use tokio::time::Instant;

/// The time between checks, as a multiple of the archive's interval.
const INTERVALS: u32 = 60;
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The most bytes and files that one check downloads.
const READ_BYTES_MAX: u64 = 64 << 20;
const READ_FILES_MAX: usize = 256;
const FOREIGN_IN_MIXED_MODE: &str = "the location has backups of other data with this cluster's ID, and mixed mode can't keep the two apart: set --sternpost-backup-url to another folder";

/// The checks of one session.
#[derive(Default)]
pub struct LocationCheck {
    last_at: Option<Instant>,
    /// When each file of the current chain was last read.
    read_at: BTreeMap<Name, Instant>,
}

impl LocationCheck {
    /// Whether it is time for the next check.
    pub fn is_due(&self, session: &BackupSession<'_>) -> bool {
        let interval = session
            .context
            .plan
            .archive_every
            .map(|it| it.saturating_mul(INTERVALS));
        let interval = interval.map_or(INTERVAL_MAX, |it| it.min(INTERVAL_MAX));
        self.last_at.is_none_or(|at| at.elapsed() >= interval)
    }

    /// Asks for a full backup if a file that the newest state needs is missing or damaged.
    pub async fn run(
        &mut self,
        session: &BackupSession<'_>,
        repository: &Repository,
    ) -> anyhow::Result<()> {
        // The listing may miss later uploads.
        let archived = session.archived();
        let mut timeline = own_timeline(session, repository).await?;
        self.read_back(session, repository, &mut timeline).await?;
        self.last_at = Some(Instant::now());
        let end = timeline.ranges().pop().map(|range| range.last.point());
        if !end.is_some_and(|end| end.index >= archived.index || end.has_state_of(archived)) {
            tracing::error!(%timeline, "a file of the backups is missing or damaged: taking a full backup");
            session.context.reader.member.metrics.backup.failures.inc();
            session.require_full(archived.index);
        }
        Ok(())
    }

    /// Downloads those files of the newest backup and its archive that were read longest ago.
    async fn read_back(
        &mut self,
        session: &BackupSession<'_>,
        repository: &Repository,
        timeline: &mut Timeline,
    ) -> anyhow::Result<()> {
        let Some(full) = timeline.fulls.last().cloned() else {
            return Ok(());
        };
        let first = full.backup.name.index;
        self.read_at.retain(|name, _| name.index >= first);
        let chain = timeline.chain(first, u64::MAX).into_iter().rev();
        let mut files: Vec<_> = [&full.backup].into_iter().chain(chain).cloned().collect();
        files.sort_by_key(|file| self.read_at.get(&file.name).copied());
        let mut budget = READ_BYTES_MAX;
        for file in files.iter().take(READ_FILES_MAX) {
            let Some(rest) = budget
                .checked_sub(file.bytes)
                .filter(|_| !session.needs_full())
            else {
                continue;
            };
            budget = rest;
            let is_intact = if file.name.is_full() {
                repository
                    .has_sha256(file, &full.description.sha256)
                    .await?
            } else {
                repository.is_intact(file).await?
            };
            if is_intact {
                self.read_at.insert(file.name, Instant::now());
            } else {
                tracing::warn!(%file, "a file of the backups is damaged");
                timeline.mark_damaged(file);
            }
        }
        Ok(())
    }
}

/// Lists the files of the session's timeline. If a cluster at other hosts has written them, or if
/// one has a state that this cluster never had, the cluster runs on a copy of the data. Then this
/// begins a new timeline and ends the session.
pub async fn own_timeline(
    session: &BackupSession<'_>,
    repository: &Repository,
) -> anyhow::Result<Timeline> {
    let catalog = Catalog::load(repository, Some(&session.cluster)).await?;
    let timeline = catalog.get(session.timeline()).cloned().unwrap_or_default();
    let member = &session.context.reader.member;
    let is_from_elsewhere = timeline.was_taken_at(&own_hosts(&member.config)) == Some(false);
    // etcd members can't store a timeline, so none begins in mixed mode.
    if member.mixed().is_some() {
        return if is_from_elsewhere
            || foreign_file(session, repository, &timeline)
                .await?
                .is_some()
        {
            Err(anyhow!(FOREIGN_IN_MIXED_MODE))
        } else {
            Ok(timeline)
        };
    }
    // The jump must follow the new timeline, because it could hide the difference.
    let mut _rollback = None;
    if is_from_elsewhere {
        tracing::warn!(
            timeline = timeline.id,
            "a cluster with other --sternpost-join hosts took the backups of this data: beginning a new timeline; if the cluster has moved, restores need --timeline until the old one is deleted with `backup prune --timeline ID --all`"
        );
    } else if let Some(foreign) = foreign_file(session, repository, &timeline).await? {
        tracing::warn!(file = %foreign, "the backups contain changes that this cluster doesn't have: beginning a new timeline");
        _rollback = Some(Rollback::record(member, highest_revision(&timeline))?);
    } else {
        notice_forced_rollback(session, &catalog)?;
        return Ok(timeline);
    }
    let journal = member.node.reads().journal();
    let shared = timeline
        .names()
        .map(|name| name.point())
        .filter(|it| journal.point(it.index) == Some(*it));
    let shared = shared.max_by_key(|it| it.index).unwrap_or_default();
    let begun = cluster::diverge(
        &session.context.reader.member,
        &session.context.proposer,
        shared,
    )
    .await;
    begun.map_err(|error| anyhow!("{}", error.text()))?;
    session.ended.cancel();
    Err(anyhow!("the cluster has begun a new timeline"))
}

/// `--force-new-cluster` begins a timeline of its own. On an older copy of the only voter, just the
/// backups of the parent timeline show that revisions are lost.
fn notice_forced_rollback(session: &BackupSession<'_>, catalog: &Catalog) -> io::Result<()> {
    let member = &session.context.reader.member;
    let is_forced =
        member.config.force_new_cluster && member.config.sternpost_raise_revision.is_none();
    let ([own, parent, ..], true) = (&session.lineage[..], is_forced) else {
        return Ok(());
    };
    let highest = catalog.get(parent.timeline).map_or(0, highest_revision);
    // After the jump, all of the parent's revisions are compacted.
    if highest > own.parent_revision && member.node.reads().view().compact_revision() <= highest {
        Rollback::record(member, highest)?;
    }
    Ok(())
}

fn highest_revision(timeline: &Timeline) -> i64 {
    timeline.names().map(|it| it.revision).max().unwrap_or(0)
}

/// A file of the timeline with a state that this cluster never had.
async fn foreign_file(
    session: &BackupSession<'_>,
    repository: &Repository,
    timeline: &Timeline,
) -> anyhow::Result<Option<Name>> {
    let node = &session.context.reader.member.node;
    // All listed states were committed, so a view taken after `read_index` has passed them.
    node.read_index().await?;
    let (view, journal) = (node.reads().view(), node.reads().journal());
    let (now, history) = (view.point(), view.term_history());
    let has_common_digests = view.digest_is_comparable();
    drop(view);
    let is_foreign = |point: StatePoint| match journal.point(point.index) {
        Some(own) => own != point,
        None if !has_common_digests => point.index > now.index || point.revision > now.revision,
        None => point != now && (point.index >= now.index || point.revision > now.revision),
    };
    let foreign = timeline.names().find(|name| is_foreign(name.point()));
    // The journal may begin after the archive's end. Then the terms are compared, or else the keys.
    let newest = timeline
        .names()
        .max()
        .filter(|it| journal.point(it.index).is_none());
    if let (None, Some(newest)) = (foreign, newest) {
        let comparison = compare(&history, &timeline.history_of(repository, newest).await?);
        match comparison.relation {
            Relation::Contains => return Ok(None),
            Relation::IsContained | Relation::Forked => return Ok(Some(newest)),
            Relation::Unknown if comparison.have_parted => return Ok(Some(newest)),
            Relation::Unknown => {}
        }
    }
    let last = timeline
        .increments
        .iter()
        .rfind(|it| it.name.first <= it.name.revision);
    if foreign.is_none()
        && timeline.names().all(|it| journal.point(it.index).is_none())
        && let Some(last) = last
        && let Some(checksum) = repository.rows_checksum(last).await?
        && increments::has_other_rows(&session.context.reader, last.name, checksum)
    {
        return Ok(Some(last.name));
    }
    Ok(foreign)
}
