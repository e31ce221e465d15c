//! `backup verify`: restores backups into a temporary store.

use super::{
    Backups, IdentityFlag, Recovery, TimelineFlag, flags::UrlFlag, recovery::hash_kv, scratch,
};
use crate::{failure::Failure, print::length};
use anyhow::anyhow;
use clap::Args;
use sternpost_backup::{Backup, Description, RestorePlan, Scope, Timeline};
use sternpost_storage::{Importer, StorageOptions};

/// Check that the backups and the archive can be restored
///
/// Restores each full backup of the current timelines in the temporary directory (TMPDIR). Then
/// replays the archived changes up to the next full backup, and checks that the result has the same
/// hash (HashKV) as that backup.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup verify --url /backups/etcd
  {bin} backup verify --url s3://backups/etcd --timeline 482113590264117")]
pub struct Verify {
    #[command(flatten)]
    url: UrlFlag,
    /// Check only the full backup with this name, as printed by `backup list`
    backup: Option<String>,
    #[command(flatten)]
    timeline: TimelineFlag,
    #[command(flatten)]
    identity: IdentityFlag,
}

impl Verify {
    /// Runs the command.
    pub fn run(&self) -> Result<String, Failure> {
        let url = self.url.location()?;
        let source = self
            .identity
            .keys()
            .and_then(|keys| Backups::open(&url, self.timeline.timeline, keys));
        source
            .and_then(|source| self.verify(source))
            .map_err(Failure::work)
    }

    fn verify(&self, mut source: Backups) -> anyhow::Result<String> {
        if let Some(text) = &self.backup {
            let named = text
                .split_once('/')
                .and_then(|(cluster, name)| Some((cluster, name.parse().ok()?)));
            let (cluster, name) = named
                .ok_or_else(|| anyhow!("there is no backup {text:?}: `backup list` shows them"))?;
            (source.scope.cluster, source.scope.backup) = (Some(cluster.to_owned()), Some(name));
        }
        if source.scope.backup.is_some() {
            return replay(Recovery::open(&source, None)?, None);
        }
        match &source.catalog.current(&source.scope)[..] {
            [] => Err(source.scope.not_found()),
            timelines => timelines
                .iter()
                .map(|it| verify_timeline(&source, it))
                .collect(),
        }
    }
}

fn verify_timeline(source: &Backups, timeline: &Timeline) -> anyhow::Result<String> {
    let scope = Scope {
        timeline: Some(timeline.id),
        ..source.scope.clone()
    };
    let latest = source.target(&scope, None)?;
    let mut report = String::new();
    for (number, full) in timeline.fulls.iter().enumerate() {
        let next = timeline.fulls.get(number + 1);
        let end = next.map_or(u64::MAX, |next| next.backup.name.index);
        let index = timeline.reach(full.backup.name.index, end);
        // Another backup must not stand in for this one.
        let mut alone = timeline.clone();
        alone.fulls = vec![full.clone()];
        let recovery = Recovery::of(source, RestorePlan::at(alone, index));
        let recovery =
            recovery.map_err(|error| anyhow!("{} can't be restored: {error}", full.backup))?;
        report += &replay(
            recovery,
            next.filter(|_| index == end).map(|next| &next.description),
        )?;
    }
    let is_verified = |base: &Backup| timeline.fulls.iter().any(|it| it.backup == *base);
    if !latest.files().is_some_and(|(base, _)| is_verified(base)) {
        report += &replay(Recovery::of(source, latest)?, None)?;
    }
    eprintln!("{timeline}");
    Ok(report)
}

/// Restores into a temporary store. The result must match `next`, the backup of the same state.
fn replay(mut recovery: Recovery<'_>, next: Option<&Description>) -> anyhow::Result<String> {
    let dir = scratch()?;
    let mut store = Importer::create(&StorageOptions::for_import(dir.path()))?;
    let compactions = recovery.restore(&mut store)?;
    let (full, description) = (&recovery.base.backup, &recovery.base.description);
    if let Some(next) = next {
        let checked = next.check(hash_kv(&mut store, compactions)?);
        checked.map_err(|error| {
            anyhow!("the archive after {full} doesn't lead to the next backup: {error}")
        })?;
    }
    Ok(format!(
        "{full} is complete: {}, revision {}, HashKV {}\n",
        length(full.bytes),
        description.revision,
        description.hash
    ))
}
