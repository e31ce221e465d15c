//! `backup prune`: deletes old backups, or a whole timeline.

use super::{Backups, TimelineFlag, location};
use crate::failure::Failure;
use anyhow::bail;
use chrono::Utc;
use clap::Args;
use std::time::Duration;
use sternpost_backup::{Full, Keys, Retention, Timeline};
use sternpost_config::parse_period;

/// Delete old backups and interrupted uploads
///
/// Keeps the newest backups of each timeline. Unrelated files are never deleted.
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
    /// Delete all backups of the timeline given by --timeline
    #[arg(long, requires = "timeline", conflicts_with_all = ["keep", "keep_for"])]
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
        let source = Backups::open(
            &location(&self.url)?,
            self.timeline.timeline,
            Keys::default(),
        );
        source
            .and_then(|source| source.runtime.block_on(self.prune(&source)))
            .map_err(Failure::work)
    }

    async fn prune(&self, source: &Backups) -> anyhow::Result<String> {
        if source.scope.backup.is_some() {
            bail!("a single backup can't be pruned: remove its name from the URL");
        }
        if source.scope.timeline.is_some() && source.timelines().next().is_none() {
            return Err(source.scope.not_found());
        }
        let retention = Retention {
            count: self.keep.unwrap_or(1) as usize,
            period: self.keep_for.unwrap_or_default(),
            counts_manual: true,
        };
        let mut deleted = Vec::new();
        for timeline in source.timelines() {
            if !self.all && timeline.backups().len() > retention.count {
                check_newest(source, timeline).await?;
            }
            deleted.extend(match self.all {
                true => source.repository.delete_timeline(timeline).await?,
                false => {
                    source
                        .repository
                        .prune(timeline, retention, Utc::now())
                        .await?
                }
            });
        }
        Ok(deleted
            .iter()
            .map(|old| format!("deleted {old}\n"))
            .collect())
    }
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
