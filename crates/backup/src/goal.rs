//! The ways to say which state to restore.

use anyhow::bail;
use chrono::{DateTime, SecondsFormat, Utc};
use std::{fmt, str::FromStr};

/// A time may come from another host, whose clock is a little ahead.
const CLOCK_SKEW_MILLIS_MAX: i64 = 5000;

/// A point in a cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreGoal {
    /// The newest state that is archived.
    Latest,
    /// The last state with this revision. Users, roles and leases change without a new revision.
    Revision(i64),
    /// The newest state as of a wall-clock time.
    Time(DateTime<Utc>),
    /// Exactly one state.
    Point(RestorePoint),
}

impl RestoreGoal {
    /// Refuses a time after `now_millis`. Such a time would select the newest state, with the very
    /// mistake that the operator wants to undo.
    pub fn check_is_past(self, now_millis: i64) -> anyhow::Result<()> {
        if let Self::Time(time) = self
            && time.timestamp_millis() - CLOCK_SKEW_MILLIS_MAX > now_millis
        {
            bail!(
                "--at-time {self} is in the future (it is {} now): check its time zone, or leave it out to get the newest state",
                format_time(now_millis)
            );
        }
        Ok(())
    }
}

impl fmt::Display for RestoreGoal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("the newest state"),
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Time(time) => f.write_str(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true)),
            Self::Point(point) => write!(f, "point {point}"),
        }
    }
}

/// The permanent name of a state, written `TIMELINE:INDEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    /// The ID of the timeline.
    pub timeline: u64,
    /// The log index of the last applied entry.
    pub index: u64,
}

impl fmt::Display for RestorePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.timeline, self.index)
    }
}

impl FromStr for RestorePoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text
            .split_once(':')
            .map(|(timeline, index)| (timeline.parse(), index.parse()))
        {
            Some((Ok(timeline), Ok(index))) => Ok(Self { timeline, index }),
            _ => Err("expected TIMELINE:INDEX, as printed by a restore or by `backup list`"),
        }
    }
}

/// Formats a time as `--at-time` accepts it.
#[must_use]
pub fn format_time(unix_millis: i64) -> String {
    let time = DateTime::from_timestamp_millis(unix_millis).unwrap_or(DateTime::<Utc>::MAX_UTC);
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}
