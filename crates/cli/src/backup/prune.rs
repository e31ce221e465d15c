//! `backup prune`: deletes old backups, or a whole timeline.

use super::{Backups, TimelineFlag, location};
use crate::failure::Failure;
use anyhow::bail;
use chrono::Utc;
use clap::Args;
use std::time::Duration;
use sternpost_backup::{Backup, Full, Keys, Retention, Timeline};
use sternpost_config::parse_period;

/// Delete old backups and interrupted uploads
///
/// Keeps the newest backups of each timeline, and the last backup of each cluster. Unrelated files
/// are never deleted.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup prune --url /backups/etcd --keep 30
  {bin} backup prune --url s3://backups/etcd --timeline 482113590264117 --all")]
pub struct Prune {
    /// Directory or URL of the backups
    #[arg(long, required = true)]
    url: String,
    /// How many backups of each timeline to keep
    #[arg(long, value_name = "NUMBER", required_unless_present_any = ["keep_for", "all"],
        value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Keep the backups that are needed to restore this far back, such as 7d or 36h
    #[arg(long, value_name = "PERIOD", value_parser = period)]
    keep_for: Option<Duration>,
    #[command(flatten)]
    timeline: TimelineFlag,
    /// Delete the timeline given by --timeline, unless a cluster still writes it, or delete the one
    /// backup that the URL names
    #[arg(long, conflicts_with_all = ["keep", "keep_for"])]
    all: bool,
}

/// An unset shell variable must not delete all but one backup.
fn period(text: &str) -> Result<Duration, &'static str> {
    Some(parse_period(text)?)
        .filter(|it| !it.is_zero())
        .ok_or("the period is empty")
}

impl Prune {
    /// Runs the command.
    pub fn run(&self) -> Result<String, Failure> {
        let url = location(&self.url)?;
        let source = Backups::open(&url, self.timeline.timeline, Keys::default());
        let source = source.map_err(Failure::work)?;
        let is_named = source.scope.timeline.is_some() || source.scope.backup.is_some();
        if self.all && !is_named {
            return Err(Failure::Arguments(
                "--all doesn't say what to delete: add --timeline, or append the name of a backup to the URL".to_owned(),
            ));
        }
        if is_named && source.timelines().next().is_none() {
            return Err(Failure::work(source.scope.not_found()));
        }
        let mut report = String::new();
        for timeline in source.timelines() {
            let deleted = source.runtime.block_on(self.prune(&source, timeline));
            for old in deleted.map_err(Failure::work)? {
                report += &format!("deleted {old}\n");
            }
        }
        Ok(report)
    }

    async fn prune(&self, source: &Backups, timeline: &Timeline) -> anyhow::Result<Vec<Backup>> {
        if self.all {
            return delete(source, timeline).await;
        }
        if source.scope.backup.is_some() {
            bail!(
                "the URL names a single backup: remove that name, or pass --all to delete the backup"
            );
        }
        let retention = Retention {
            count: self.keep.unwrap_or(1) as usize,
            period: self.keep_for.unwrap_or_default(),
            includes_manual: true,
        };
        if timeline.backups().len() > retention.count {
            check_newest(source, timeline).await?;
        }
        let pruned = source.repository.prune(timeline, retention, Utc::now());
        pruned.await
    }
}

/// Deletes the full backup that the URL names, or else the whole timeline.
async fn delete(source: &Backups, timeline: &Timeline) -> anyhow::Result<Vec<Backup>> {
    let backups = timeline.backups();
    let named = source.scope.backup;
    let includes_newest = named.is_none() || named == backups.last().map(|it| it.name);
    if includes_newest && timeline.is_written(Utc::now()) {
        bail!(
            "a cluster still writes timeline {}, and needs its newest backup: stop that cluster and wait two minutes, or prune with --keep",
            timeline.id
        );
    }
    let Some(name) = named else {
        if let Some(rival) = timeline.rivals().next() {
            bail!(
                "timeline {} has several histories, and {rival} may be another cluster's last backup: to delete that backup too, first run this command with its name appended to the URL",
                timeline.id
            );
        }
        return source.repository.delete_timeline(timeline).await;
    };
    let mut files = backups.into_iter().chain(&timeline.damaged);
    let Some(backup) = files.find(|it| it.name == name && name.is_full()) else {
        return Err(source.scope.not_found());
    };
    source.repository.delete(backup).await?;
    Ok(vec![backup.clone()])
}

/// Fails if the newest backup is damaged, because an older one may then be the only intact one.
async fn check_newest(source: &Backups, timeline: &Timeline) -> anyhow::Result<()> {
    if let Some(Full {
        backup,
        description,
    }) = timeline.fulls.last()
        && !source
            .repository
            .has_sha256(backup, &description.sha256)
            .await?
    {
        bail!("{backup} is damaged: delete it or save a new backup, then prune again");
    }
    Ok(())
}
