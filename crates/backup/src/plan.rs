//! The flags for backups.

use crate::{Location, Recipients, Retention, Schedule};
use anyhow::{anyhow, bail};
use std::time::Duration;
use sternpost_config::Config;

/// When and where a server takes backups.
#[derive(Clone, Debug)]
pub struct BackupPlan {
    /// Where the backups are.
    pub location: Location,
    /// When full backups are due.
    pub schedule: Schedule,
    /// Which backups to keep.
    pub retention: Retention,
    /// The maximum delay before a change is written to the continuous archive, which records the
    /// changes between full backups. `None` disables the archive.
    pub archive_every: Option<Duration>,
    /// Whether full backups are compressed.
    pub compresses: bool,
    /// The public keys to encrypt for; `None` for those that the location records.
    pub recipients: Option<Recipients>,
    /// The maximum rate of uploads; `None` for no limit.
    pub bytes_per_sec: Option<u64>,
}

impl BackupPlan {
    /// Reads the flags; `None` if backups are disabled.
    pub fn new(config: &Config) -> anyhow::Result<Option<Self>> {
        let url = &config.sternpost_backup_url;
        if url.is_empty() {
            return Ok(None);
        }
        let location = Location::parse(url);
        let mut location = location.map_err(|error| anyhow!("--sternpost-backup-url: {error}"))?;
        if let Some(mistake) = location.misspelling() {
            bail!("--sternpost-backup-url: it {mistake}");
        }
        if let Location::Bucket { options, .. } = &mut location {
            let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
            options.endpoint = given(&config.sternpost_backup_s3_endpoint);
            options.region = given(&config.sternpost_backup_s3_region);
        }
        let schedule = Schedule::parse(&config.sternpost_backup_schedule);
        let schedule = schedule.map_err(|error| anyhow!("--sternpost-backup-schedule: {error}"))?;
        if config.sternpost_backup_retention == 0 {
            bail!("--sternpost-backup-retention: at least one backup must be kept");
        }
        let recipients = Recipients::parse(&config.sternpost_backup_recipients);
        let recipients =
            recipients.map_err(|error| anyhow!("--sternpost-backup-recipients: {error}"))?;
        let interval = config.sternpost_backup_archive_interval;
        let bandwidth = config.sternpost_backup_bandwidth;
        Ok(Some(Self {
            location,
            schedule,
            retention: Retention {
                count: config.sternpost_backup_retention,
                period: config.sternpost_backup_keep_for.unwrap_or_default(),
                includes_manual: false,
            },
            archive_every: Some(interval).filter(|interval| !interval.is_zero()),
            compresses: config.sternpost_backup_compress,
            recipients,
            bytes_per_sec: Some(bandwidth).filter(|bandwidth| *bandwidth > 0),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_flags_are_named() {
        let config = |change: fn(&mut Config)| {
            let mut config = Config {
                sternpost_backup_url: "/backups".to_owned(),
                ..Config::default()
            };
            change(&mut config);
            BackupPlan::new(&config)
        };
        let plan = config(|_| {}).unwrap().unwrap();
        assert_eq!(plan.archive_every, Some(Duration::from_secs(10)));
        assert_eq!((plan.retention.count, plan.bytes_per_sec), (5, None));
        assert!(
            config(|it| it.sternpost_backup_url.clear())
                .unwrap()
                .is_none()
        );
        type Change = fn(&mut Config);
        let wrong: [(&str, Change); 5] = [
            ("url", |it| it.sternpost_backup_url = "nas:/etcd".to_owned()),
            ("url", |it| it.sternpost_backup_url = "ftp://x/y".to_owned()),
            ("schedule", |it| {
                it.sternpost_backup_schedule = "12h".to_owned()
            }),
            ("recipients", |it| {
                it.sternpost_backup_recipients = vec!["age2".to_owned()]
            }),
            ("retention", |it| it.sternpost_backup_retention = 0),
        ];
        for (flag, change) in wrong {
            let refused = config(change).unwrap_err().to_string();
            let name = format!("--sternpost-backup-{flag}: ");
            assert!(refused.starts_with(&name), "{refused}");
        }
    }
}
