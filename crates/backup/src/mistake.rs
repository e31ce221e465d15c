//! Recognises backup directories that are not what the operator meant. A member refuses to start
//! with a misspelt one. Any other mistake causes only a warning, because the directory may be right.

use crate::Location;
use std::{os::unix::fs::MetadataExt as _, path::Path};

/// A file by which the operator confirms a directory. It is in that directory, so it confirms
/// nothing once its volume is gone.
const CONFIRMATION: &str = ".sternpost-local";

/// What is wrong with a location. The text follows the name of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mistake {
    /// Such as `~/backups` or `${BACKUPS}`.
    #[error(
        "has a ~, a variable or quotes, which count as part of the directory's name: write the absolute path"
    )]
    Unexpanded,
    /// Such as `nas:/export`.
    #[error(
        "looks like a network share, but names a local directory: mount the share, and write the path of the mount"
    )]
    Share,
    /// Such as `bucket/etcd`.
    #[error(
        "names a directory below the working directory: write an absolute path, or a URL such as s3://BUCKET/FOLDER"
    )]
    Relative,
    /// Such as the mount point of a volume that is not mounted.
    #[error(
        "is on this host's own disk, so the backups would be lost with it: mount the backup volume, or confirm the directory by creating the file {CONFIRMATION} in it"
    )]
    OwnDisk,
}

impl Location {
    /// A mistake that shows that the text doesn't name the intended directory.
    #[must_use]
    pub fn misspelling(&self) -> Option<Mistake> {
        let Self::Directory(path) = self else {
            return None;
        };
        misspelling(path).filter(|_| !is_confirmed(Path::new(path)))
    }

    /// A likely mistake in the location of a member with this data directory. Blocks if a volume
    /// hangs.
    #[must_use]
    pub fn mistake(&self, data_dir: &Path) -> Option<Mistake> {
        let path = match self {
            Self::Directory(path) => Path::new(path),
            Self::Bucket { .. } => return None,
        };
        if is_confirmed(path) {
            return None;
        }
        if path.is_relative() {
            return Some(Mistake::Relative);
        }
        let own = [device(data_dir), device(Path::new("/"))];
        own.contains(&device(path)).then_some(Mistake::OwnDisk)
    }
}

fn misspelling(path: &str) -> Option<Mistake> {
    // Only the name of a hidden Windows share ends in a dollar sign.
    let has_variable = path
        .split('/')
        .any(|it| it.trim_end_matches('$').contains('$'));
    if has_variable || path.starts_with(['~', '"', '\'']) {
        return Some(Mistake::Unexpanded);
    }
    let has_host = path.split('/').next().is_some_and(|it| it.contains(':'));
    (has_host || path.starts_with(r"\\")).then_some(Mistake::Share)
}

fn is_confirmed(directory: &Path) -> bool {
    directory.join(CONFIRMATION).exists()
}

/// The file system in which a directory is, or would be created.
fn device(path: &Path) -> Option<u64> {
    path.ancestors()
        .find_map(|it| Some(it.metadata().ok()?.dev()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn likely_mistakes_are_told_from_volumes_and_buckets() {
        let dir = tempfile::tempdir().unwrap();
        let mistake = |url: &str| {
            let location = Location::parse(url).unwrap();
            location.misspelling().or(location.mistake(dir.path()))
        };
        // `/proc` stands in for a mounted volume.
        for (url, expected) in [
            ("~/bk", Some(Mistake::Unexpanded)),
            ("${BACKUPS}", Some(Mistake::Unexpanded)),
            ("/proc/etcd-$(NAME)", Some(Mistake::Unexpanded)),
            ("\"/backups\"", Some(Mistake::Unexpanded)),
            ("nas:/export", Some(Mistake::Share)),
            (r"\\nas\export", Some(Mistake::Share)),
            ("bucket/etcd", Some(Mistake::Relative)),
            ("file:///not-mounted/etcd", Some(Mistake::OwnDisk)),
            ("/proc/share$/~ops/10:15", None),
            ("s3://bucket/~ops", None),
        ] {
            assert_eq!(mistake(url), expected, "{url}");
        }
        for (name, expected) in [("a", Mistake::OwnDisk), ("a$b", Mistake::Unexpanded)] {
            let local = dir.path().join(name);
            let url = local.to_str().unwrap();
            assert_eq!(mistake(url), Some(expected));
            std::fs::create_dir(&local).unwrap();
            std::fs::write(local.join(CONFIRMATION), "").unwrap();
            assert_eq!(mistake(url), None);
        }
    }
}
