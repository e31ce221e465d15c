//! The names of backups and increments.

use crate::RestorePoint;
use std::{fmt, str::FromStr};
use sternpost_storage::StatePoint;

/// The name of a full backup or of an increment. It places the file in its timeline, so a listing
/// is enough to plan a restore. Any other file name fails to parse.
///
/// ```text
/// Full-00000000-REVISION-TIMELINE-INDEX-DIGEST-MILLIS
/// Incr-FIRST-REVISION-TIMELINE-AFTER-INDEX-DIGEST-BYTES-MILLIS
/// Full-00000000-REVISION-SECONDS, Incr-FIRST-REVISION-SECONDS      (format 1)
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name {
    /// The ID of the timeline; 0 in format 1.
    pub timeline: u64,
    /// The log index of the last entry. Files of a timeline are ordered by it.
    pub index: u64,
    /// When the cluster had the file's last state.
    pub unix_millis: i64,
    /// The first revision of an increment; 0 for a full backup.
    pub first: i64,
    /// The newest revision.
    pub revision: i64,
    /// The state digest after the last entry.
    pub digest: u32,
    /// The log index before the first entry of an increment.
    pub after: u64,
    /// The size of an increment's file.
    pub bytes: u64,
}

impl Name {
    /// The name of a full backup without a timeline.
    #[must_use]
    pub fn full(revision: i64, unix_secs: i64) -> Self {
        Self {
            revision,
            unix_millis: unix_secs.saturating_mul(1000),
            ..Self::default()
        }
    }

    /// The name of a full backup of a state in a timeline.
    #[must_use]
    pub fn at(timeline: u64, point: StatePoint, unix_millis: i64) -> Self {
        let StatePoint {
            index,
            revision,
            digest,
        } = point;
        Self {
            timeline,
            index,
            revision,
            digest,
            unix_millis: unix_millis.max(0),
            ..Self::default()
        }
    }

    /// The file's last state.
    #[must_use]
    pub fn point(&self) -> StatePoint {
        StatePoint {
            index: self.index,
            revision: self.revision,
            digest: self.digest,
        }
    }

    /// The time in seconds since 1970.
    #[must_use]
    pub fn unix_secs(&self) -> i64 {
        self.unix_millis / 1000
    }

    /// Whether this is a full backup.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.first == 0
    }

    /// The place of the file's last state in its timeline; `None` if the name has no timeline.
    #[must_use]
    pub fn restore_point(&self) -> Option<RestorePoint> {
        (self.timeline != 0).then_some(RestorePoint {
            timeline: self.timeline,
            index: self.index,
        })
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_full() { "Full" } else { "Incr" };
        let Self {
            timeline,
            index,
            unix_millis,
            first,
            revision,
            digest,
            after,
            bytes,
        } = self;
        write!(f, "{kind}-{first:08}-{revision:08}-")?;
        match (timeline, self.is_full()) {
            (0, _) => write!(f, "{}", self.unix_secs()),
            (_, true) => write!(f, "{timeline}-{index}-{digest}-{unix_millis}"),
            _ => write!(
                f,
                "{timeline}-{after}-{index}-{digest}-{bytes}-{unix_millis}"
            ),
        }
    }
}

impl FromStr for Name {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        fn number<T: FromStr>(parts: &mut std::str::Split<'_, char>) -> Result<T, ()> {
            parts.next().and_then(|part| part.parse().ok()).ok_or(())
        }
        let parts = &mut text.split('-');
        parts.next();
        let (first, revision) = (number(parts)?, number(parts)?);
        let name = match parts.clone().count() {
            1 => Self {
                first,
                ..Self::full(revision, number(parts)?)
            },
            _ => Self {
                first,
                revision,
                timeline: number(parts)?,
                after: if first == 0 { 0 } else { number(parts)? },
                index: number(parts)?,
                digest: number(parts)?,
                bytes: if first == 0 { 0 } else { number(parts)? },
                unix_millis: number(parts)?,
            },
        };
        // Accept only the exact spelling that Sternpost writes; any other file is not ours.
        (name.to_string() == text).then_some(name).ok_or(())
    }
}

/// A complete backup or increment in a location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The cluster ID in hexadecimal.
    pub cluster: String,
    /// Its name.
    pub name: Name,
    /// The size of the file.
    pub bytes: u64,
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_backups_are_accepted() {
        for (text, first) in [
            ("Full-00000000-00004711-1766571300", 0),
            ("Incr-00004700-00004711-1766571300", 4700),
            ("Full-00000000-00004711-77-5000-123-1766571300250", 0),
            (
                "Incr-00004700-00004711-77-4980-5000-123-999-1766571300250",
                4700,
            ),
        ] {
            let name: Name = text.parse().unwrap();
            assert_eq!((name.first, name.revision), (first, 4711));
            assert_eq!(name.unix_secs(), 1_766_571_300);
            assert_eq!(name.to_string(), text);
        }
        for foreign in [
            "",
            "Full",
            "Full-00000000-4711-1766571300",
            "Full-00000001-00004711-1766571300",
            "Full-00000000-00004711-1766571300.gz",
            "Full-00000000-00004711-1766571300-1",
            "Full-00000000--0004711-1766571300",
            "Incr-00000000-00004711-1766571300",
            "Full-00000000-00004711-0-5000-123-1766571300250",
            "backup.db",
        ] {
            assert!(foreign.parse::<Name>().is_err(), "{foreign}");
        }
    }
}
