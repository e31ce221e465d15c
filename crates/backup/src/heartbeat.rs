//! The record that a running cluster keeps in its backup location (docs/adr/0049).
//!
//! An idle cluster writes no backups, so its files can't tell it from a lost one. Its heartbeat
//! does: the member that takes the backups rewrites one small file for each timeline.

use crate::{Recipients, Timeline};
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A timeline counts as written for this long after a server's last file. That covers a missed
/// heartbeat and the move of the backups to another member.
const QUIET_MILLIS: i64 = 120_000;
/// A file from further in the future was written with a wrong clock, and says nothing about now.
const CLOCK_SKEW_MILLIS_MAX: i64 = 3_600_000;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// A time at which the cluster had a quorum on this timeline.
    pub unix_millis: i64,
    /// The keys that the cluster encrypts for; `None` if it was never told any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipients: Option<Recipients>,
}

impl Heartbeat {
    /// The longest time between two heartbeats.
    pub const INTERVAL_MAX: Duration = Duration::from_secs(30);

    pub(crate) fn now() -> Self {
        Self {
            unix_millis: Utc::now().timestamp_millis(),
            recipients: None,
        }
    }

    pub(crate) fn file_name(timeline: u64) -> String {
        format!("Heartbeat-{timeline}.json")
    }
}

impl Timeline {
    /// Whether a server has written to the timeline in the last two minutes. Its other files count
    /// too, because a timeline may have no heartbeat.
    #[must_use]
    pub fn is_written(&self, now: DateTime<Utc>) -> bool {
        let fulls = self.fulls.iter();
        let automatic = fulls.filter(|it| it.description.is_automatic());
        let increments = self.all_names().filter(|it| !it.is_full());
        let names = automatic.map(|it| it.backup.name).chain(increments);
        let mut times = names
            .map(|it| it.unix_millis)
            .chain(self.heartbeat_millis());
        let now = now.timestamp_millis();
        times.any(|it| (now - QUIET_MILLIS..now + CLOCK_SKEW_MILLIS_MAX).contains(&it))
    }

    /// The keys in the timeline's heartbeat, or of a backup that was encrypted after it had stopped.
    pub(crate) fn keys_since(&self, heartbeat: Heartbeat) -> Option<Recipients> {
        let stopped = heartbeat.unix_millis.saturating_add(QUIET_MILLIS);
        let encrypted = self.fulls.iter().filter(|it| it.is_encrypted());
        let later = encrypted.filter(|it| it.backup.name.unix_millis > stopped);
        let last = later.max_by_key(|it| it.backup.name.unix_millis);
        last.and_then(|it| it.description.recipients.clone())
            .or(heartbeat.recipients)
    }

    /// Whether the cluster had no etcd members at its last full backup. From then on, a backup of
    /// format 1 is of another cluster, unless this one has stopped.
    #[must_use]
    pub fn has_left_etcd(&self) -> bool {
        let history = self.fulls.last().and_then(|it| it.description.history());
        history.is_some_and(|it| !it.applied.is_empty())
    }

    pub(crate) fn heartbeat_millis(&self) -> Option<i64> {
        self.heartbeat.as_ref().map(|it| it.unix_millis)
    }
}
