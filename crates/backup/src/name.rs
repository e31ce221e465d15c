//! The names of backups and increments.

use std::{fmt, str::FromStr};

/// The name of a full backup, such as `Full-00000000-00004711-1766571300`, or of an increment, such
/// as `Incr-00004712-00004800-1766571310`. The three numbers are the first revision, the last
/// revision and the Unix time in seconds. Any other file name fails to parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name {
    /// The first revision of an increment; 0 for a full backup.
    pub first: i64,
    /// The newest revision.
    pub revision: i64,
    /// When the backup was taken.
    pub unix_secs: i64,
}

impl Name {
    /// The name of a full backup.
    #[must_use]
    pub fn full(revision: i64, unix_secs: i64) -> Self {
        Self {
            first: 0,
            revision,
            unix_secs,
        }
    }

    /// Whether this increment contains any revisions. It may contain none, because user and role
    /// changes don't create revisions.
    #[must_use]
    pub fn has_revisions(&self) -> bool {
        self.first <= self.revision
    }

    /// Whether this is a full backup.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.first == 0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_full() { "Full" } else { "Incr" };
        let Self {
            first,
            revision,
            unix_secs,
        } = self;
        write!(f, "{kind}-{first:08}-{revision:08}-{unix_secs}")
    }
}

impl FromStr for Name {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut numbers = text.split('-').skip(1).map(str::parse);
        let mut number = || numbers.next().and_then(Result::ok).ok_or(());
        let name = Self {
            first: number()?,
            revision: number()?,
            unix_secs: number()?,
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
    /// The size of the snapshot.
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
        ] {
            let name: Name = text.parse().unwrap();
            assert_eq!((name.first, name.revision), (first, 4711));
            assert_eq!(name.unix_secs, 1_766_571_300);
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
            "backup.db",
        ] {
            assert!(foreign.parse::<Name>().is_err(), "{foreign}");
        }
    }
}
