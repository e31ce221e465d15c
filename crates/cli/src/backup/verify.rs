//! `backup verify`: restores backups into a temporary store.

use super::{Backups, IdentityFlag, Recovery, TimelineFlag, flags::UrlFlag, recovery::hash_kv};
use crate::{failure::Failure, print::length};
use anyhow::{anyhow, bail};
use chrono::Utc;
use clap::Args;
use serde_json::json;
use std::time::Duration;
use sternpost_backup::{Backup, Description, Name, RestorePlan, Timeline, format_time};
use sternpost_config::parse_period;
use sternpost_process::scratch::Scratch;
use sternpost_storage::{Importer, StorageOptions};

/// Check that the backups and the archive can be restored
///
/// Fails if the newest state can't be restored, or if the location has several current timelines.
/// Restores each full backup of the timeline in the temporary directory (TMPDIR). Then replays the
/// archived changes up to the next full backup, and checks that the result has the same hash
/// (HashKV) as that backup. Lists the gaps between the restorable states.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup verify --url /backups/etcd
  {bin} backup verify --url s3://backups/etcd --max-age 13h --write-out json
  {bin} backup verify --url s3://backups/etcd --timeline 482113590264117")]
pub struct Verify {
    #[command(flatten)]
    url: UrlFlag,
    /// Check only the full backup with this name, as printed by `backup list`
    backup: Option<String>,
    /// Fail if the newest restorable state is older than this, such as 13h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    max_age: Option<Duration>,
    #[command(flatten)]
    timeline: TimelineFlag,
    #[command(flatten)]
    identity: IdentityFlag,
}

/// The result of a verification that has found no damage.
struct Report {
    timeline: u64,
    /// At least one, and the newest state last.
    restores: Vec<TrialRestore>,
    /// The restorable states on both sides of each gap.
    gaps: Vec<(Name, Name)>,
}

/// A full backup that was restored, with the archive after it.
struct TrialRestore {
    full: Backup,
    description: Description,
    /// The revision that was reached.
    revision: i64,
    /// The last time at which the cluster is known to have had that state.
    unix_millis: i64,
}

impl Verify {
    /// Runs the command.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        let url = self.url.location()?;
        let keys = self.identity.keys().map_err(Failure::work)?;
        let open = || Backups::open(&url, self.timeline.timeline, keys.clone());
        let report = Backups::read(open, |source| self.verify(source));
        let report = report.map_err(Failure::work)?;
        let now_millis = Utc::now().timestamp_millis();
        if let Some(max_age) = self.max_age {
            check_age(report.newest().unix_millis, now_millis, max_age).map_err(Failure::work)?;
        }
        Ok(match form {
            "json" => report.json(now_millis),
            _ => report.text(),
        })
    }

    fn verify(&self, mut source: Backups) -> anyhow::Result<Report> {
        if let Some(text) = &self.backup {
            let named = text
                .split_once('/')
                .and_then(|(cluster, name)| Some((cluster, name.parse().ok()?)));
            let (cluster, name) = named
                .ok_or_else(|| anyhow!("there is no backup {text:?}: `backup list` shows them"))?;
            (source.scope.cluster, source.scope.backup) = (Some(cluster.to_owned()), Some(name));
        }
        // A restore without flags makes the same plan.
        let latest = source.target(&source.scope, None)?;
        match source.scope.backup {
            Some(_) => Ok(Report {
                timeline: latest.timeline.id,
                restores: vec![replay(Recovery::of(&source, latest)?, None)?],
                gaps: Vec::new(),
            }),
            None => verify_timeline(&source, latest),
        }
    }
}

impl Report {
    /// In mixed mode, backups of one state are sorted by the members' digests, not by their times.
    fn newest(&self) -> &TrialRestore {
        let last = self.restores.last().expect("the newest state was restored");
        let is_same = |it: &&TrialRestore| it.full.name.index == last.full.name.index;
        let same = self.restores.iter().filter(is_same);
        same.max_by_key(|it| it.unix_millis).unwrap_or(last)
    }

    fn text(&self) -> String {
        let restores = self.restores.iter().map(|it| {
            format!(
                "{} is complete: {}, revision {}, HashKV {}\n",
                it.full,
                length(it.full.bytes),
                it.description.revision,
                it.description.hash
            )
        });
        let gaps = self.gaps.iter().map(|(from, to)| {
            format!(
                "gap: no state between revision {} at {} and revision {} at {} can be restored\n",
                from.revision,
                format_time(from.unix_millis),
                to.revision,
                format_time(to.unix_millis)
            )
        });
        restores.chain(gaps).collect()
    }

    fn json(&self, now_millis: i64) -> String {
        let backups = self.restores.iter().map(|it| {
            json!({
                "name": it.full.to_string(),
                "size": it.full.bytes,
                "revision": it.description.revision,
                "hash": it.description.hash,
            })
        });
        let gaps = self.gaps.iter().map(|(from, to)| {
            json!({
                "fromRevision": from.revision,
                "toRevision": to.revision,
                "from": format_time(from.unix_millis),
                "to": format_time(to.unix_millis),
            })
        });
        let newest = self.newest();
        let report = json!({
            "cluster": newest.full.cluster,
            "timeline": self.timeline.to_string(),
            "revision": newest.revision,
            "time": format_time(newest.unix_millis),
            "ageSeconds": now_millis.saturating_sub(newest.unix_millis) / 1000,
            "backups": Vec::from_iter(backups),
            "gaps": Vec::from_iter(gaps),
        });
        format!("{report}\n")
    }
}

/// A time far in the future fails too, because it would hide that backups have stopped.
fn check_age(unix_millis: i64, now_millis: i64, max_age: Duration) -> anyhow::Result<()> {
    if Duration::from_millis(now_millis.abs_diff(unix_millis)) > max_age {
        bail!(
            "the newest restorable state is from {}, which is not within --max-age of now: check the clocks, and that the cluster still takes backups (`sternpost doctor`)",
            format_time(unix_millis)
        );
    }
    Ok(())
}

/// Restores each full backup in the timeline of `latest`, and the state that `latest` leads to.
fn verify_timeline(source: &Backups, latest: RestorePlan) -> anyhow::Result<Report> {
    let timeline = latest.timeline.clone();
    let mut restores = Vec::new();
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
        restores.push(replay(
            recovery,
            next.filter(|_| index == end).map(|next| &next.description),
        )?);
    }
    let is_verified = |base: &Backup| timeline.fulls.iter().any(|it| it.backup == *base);
    if !latest.files().is_some_and(|(base, _)| is_verified(base)) {
        restores.push(replay(Recovery::of(source, latest)?, None)?);
    }
    eprintln!("{timeline}");
    Ok(Report {
        timeline: timeline.id,
        restores,
        gaps: gaps(&timeline),
    })
}

fn gaps(timeline: &Timeline) -> Vec<(Name, Name)> {
    let ranges = timeline.ranges();
    let ends = ranges.windows(2).map(|two| (two[0].last, two[1].first));
    ends.filter(|(from, to)| from.index < to.index).collect()
}

/// Restores into a temporary store. The result must match `next`, the backup of the same state.
fn replay(mut recovery: Recovery<'_>, next: Option<&Description>) -> anyhow::Result<TrialRestore> {
    let dir = Scratch::new()?;
    let mut store = Importer::create(&StorageOptions::for_import(dir.path()))?;
    let compactions = recovery.restore(&mut store)?;
    let full = &recovery.base.backup;
    if let Some(next) = next {
        let checked = next.check(hash_kv(&mut store, compactions)?);
        checked.map_err(|error| {
            anyhow!("the archive after {full} doesn't lead to the next backup: {error}")
        })?;
    }
    Ok(TrialRestore {
        full: full.clone(),
        description: recovery.base.description.clone(),
        revision: recovery.reached.revision,
        unix_millis: recovery.reached_unix_millis.max(full.name.unix_millis),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_state_must_be_within_the_maximum_age() {
        for (unix_millis, expected) in [(3999, false), (4000, true), (5001, true), (6001, false)] {
            let checked = check_age(unix_millis, 5000, Duration::from_secs(1));
            assert_eq!(checked.is_ok(), expected, "{unix_millis}");
        }
    }
}
