//! The flags that several commands share.

use super::{Backups, location};
use crate::{failure::Failure, source::given};
use chrono::{DateTime, Utc};
use clap::Args;
use std::path::PathBuf;
use sternpost_backup::{Identities, Keys, Location, RestoreGoal, RestorePoint};

const URL_VARIABLE: &str = "ETCD_STERNPOST_BACKUP_URL";

/// The location for commands that only read. `save` and `prune` have no default, because they
/// ignore the server's encryption and retention.
#[derive(Args, Debug)]
pub struct UrlFlag {
    /// Directory or URL of the backups [default: ETCD_STERNPOST_BACKUP_URL]
    #[arg(long, required = given::<String>(&None, URL_VARIABLE).is_none())]
    url: Option<String>,
}

impl UrlFlag {
    /// Parses the flag, or else the server's variable.
    pub fn location(&self) -> Result<Location, Failure> {
        location(&given(&self.url, URL_VARIABLE).unwrap_or_default())
    }
}

/// The flag that selects a timeline.
#[derive(Args, Debug, Default)]
pub struct TimelineFlag {
    /// ID of a timeline, as printed by `backup list`
    #[arg(long, value_name = "ID")]
    pub timeline: Option<u64>,
}

/// Flags that select a point in time.
#[derive(Args, Debug, Default)]
pub struct MomentFlags {
    /// Revision to restore, or "latest" for the newest archived one [default: latest]
    #[arg(long, value_name = "REVISION", conflicts_with = "at_time", value_parser = revision)]
    at_revision: Option<RestoreGoal>,
    /// Point in time to restore, such as 2026-12-24T10:15:00Z, or "latest"
    #[arg(long, value_name = "TIME", value_parser = time)]
    at_time: Option<RestoreGoal>,
    /// Exact state to restore, as printed by an earlier restore or by `backup list`
    #[arg(long, value_name = "POINT", conflicts_with_all = ["at_revision", "at_time", "timeline"])]
    at_point: Option<RestorePoint>,
    #[command(flatten)]
    timeline: TimelineFlag,
}

impl MomentFlags {
    /// The selected point in time; `None` if no flag is set.
    pub fn moment(&self) -> Option<RestoreGoal> {
        self.at_revision
            .or(self.at_time)
            .or(self.at_point.map(RestoreGoal::Point))
    }

    /// The selected timeline.
    pub fn timeline(&self) -> Option<u64> {
        self.timeline.timeline
    }

    /// Whether any of the flags is set.
    pub fn is_set(&self) -> bool {
        self.moment().is_some() || self.timeline.timeline.is_some()
    }

    /// Runs `work` on the backups at a URL, as [`Backups::read`] does.
    pub fn read<T>(
        &self,
        url: &str,
        identity: &IdentityFlag,
        mut work: impl FnMut(Backups) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let (url, keys) = (Location::parse(url)?, identity.keys()?);
        let open = || Backups::open(&url, self.timeline.timeline, keys.clone());
        match self.moment() {
            // After pruning, these may select an older state: that of a manual backup.
            Some(RestoreGoal::Time(_) | RestoreGoal::Revision(_)) => work(open()?),
            _ => Backups::read(open, work),
        }
    }
}

fn revision(text: &str) -> Result<RestoreGoal, &'static str> {
    match text.parse() {
        Ok(revision @ 1..) => Ok(RestoreGoal::Revision(revision)),
        _ if text == "latest" => Ok(RestoreGoal::Latest),
        _ => Err("expected a revision of 1 or higher, or latest"),
    }
}

fn time(text: &str) -> Result<RestoreGoal, &'static str> {
    match DateTime::parse_from_rfc3339(text.trim()) {
        Ok(time) => Ok(RestoreGoal::Time(time.with_timezone(&Utc))),
        Err(_) if text == "latest" => Ok(RestoreGoal::Latest),
        Err(_) => Err("expected a time with its zone, such as 2026-12-24T10:15:00Z"),
    }
}

/// The flag for encrypted backups.
#[derive(Args, Debug, Default)]
pub struct IdentityFlag {
    /// File with the age secret key, if the backups are encrypted
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    identity: Option<PathBuf>,
}

impl IdentityFlag {
    /// The flag as a command line has it, if it is set.
    pub fn argument(&self) -> Option<String> {
        let path = self.identity.as_ref()?;
        Some(format!("--identity={}", path.display()))
    }

    /// Reads the secret keys from the `--identity` file.
    pub fn keys(&self) -> anyhow::Result<Keys> {
        let identities = self.identity.as_deref().map(Identities::read);
        Ok(Keys {
            recipients: None,
            identities: identities.transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_requires_a_zone() {
        let utc = time("2026-12-24T11:15:00+01:00").unwrap();
        assert_eq!(utc.to_string(), "2026-12-24T10:15:00Z");
        assert_eq!(
            [time("latest"), revision("latest")],
            [Ok(RestoreGoal::Latest); 2]
        );
        assert!(time("2026-12-24 10:15").unwrap_err().contains("zone"));
    }

    #[test]
    fn restore_fails_without_a_backup() {
        let dir = tempfile::tempdir().unwrap();
        let url = dir.path().display().to_string();
        let error = |url: &str| {
            let source = MomentFlags::default()
                .read(url, &IdentityFlag::default(), Ok)
                .unwrap();
            source.target(&source.scope, None).unwrap_err().to_string()
        };
        assert_eq!(error(&url), "there is no backup");
        let missing = error(&format!(
            "{url}/00000000000000aa/Full-00000000-00000001-1000"
        ));
        assert!(missing.contains("no backup Full-"), "{missing}");
    }
}
