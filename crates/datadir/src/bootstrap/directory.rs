//! Creates, locks and inspects the member's directories, and denies other users access to them.

use crate::inventory::{has_store, path_error};
use anyhow::anyhow;
use std::{
    fs::{self, File, Permissions, TryLockError},
    io,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};
use sternpost_storage::layout::{self, PRIVATE};

/// The permission bits of group and others.
const SHARED: u32 = 0o077;

/// Creates a directory with mode 0700. An existing directory keeps its mode, because it may be a
/// volume or belong to the operator. If that mode is not 0700, a warning is logged. In either case,
/// the member's files in the directory are made private.
pub(super) fn make_dir(dir: &Path) -> anyhow::Result<()> {
    layout::make_dir(dir).map_err(|error| path_error(dir, &error))?;
    let mode = fs::metadata(dir)
        .map_err(|error| path_error(dir, &error))?
        .permissions()
        .mode()
        & 0o777;
    if mode != PRIVATE {
        tracing::warn!(
            dir = %dir.display(),
            permission = format!("{mode:o}"),
            "directory exists, but the permission is different. The recommended permission is 0700 to prevent \
             possible unprivileged access to the data"
        );
    }
    if let Err(error) = restrict_access(dir) {
        tracing::warn!(
            dir = %dir.display(),
            %error,
            "can't make the data files private, so they may be exposed to other users: make this user their owner"
        );
    }
    Ok(())
}

/// Removes group and other permissions from the member's files in `dir`, including files that etcd
/// created before Sternpost took the directory over. The operator's files are left alone. If one
/// file's mode can't be changed, the remaining files are still processed, and the first error is
/// returned.
fn restrict_access(dir: &Path) -> io::Result<()> {
    let is_store = has_store(dir);
    let mut outcome = Ok(());
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let data = entry.metadata()?;
        let is_ours = if data.is_dir() {
            let own = [
                layout::member(dir),
                layout::log(dir, None),
                layout::etcd_snap(dir),
            ];
            own.contains(&entry.path()) || entry.path().with_extension("") == layout::store(dir)
        } else {
            // Every file in a store's directory belongs to the store.
            data.is_file()
                && (is_store
                    || entry.path() == layout::lock(dir)
                    || is_log_file(&name)
                    || is_etcd_file(&name))
        };
        let mode = data.permissions().mode();
        if is_ours && mode & SHARED != 0 {
            let private = Permissions::from_mode(mode & !SHARED);
            outcome = outcome.and(fs::set_permissions(entry.path(), private));
        }
    }
    outcome
}

/// Whether a file belongs to the raft log, as a numbered segment or as the spare segment.
fn is_log_file(name: &str) -> bool {
    name == "spare.log" || is_segment(name)
}

/// Whether a file is a numbered segment of the raft log.
pub(super) fn is_segment(name: &str) -> bool {
    let is_number = |stem: &str| stem.len() == 16 && stem.bytes().all(|b| b.is_ascii_hexdigit());
    name.strip_suffix(".log").is_some_and(is_number)
}

/// Whether a file is one of etcd's log segments, one of its snapshots, or its database. etcd
/// creates snapshots with the mode that the umask allows, so other users may be able to read them.
fn is_etcd_file(name: &str) -> bool {
    name == "db"
        || [".wal", ".snap", ".snap.db"]
            .iter()
            .any(|end| name.ends_with(end))
}

/// Locks a member's directory for this process. Also sets the umask, so that files created from now
/// on are private.
///
/// The umask is necessary because RocksDB has no option for file modes. Socket files and the files
/// of `--log-outputs` are created before this call, so they follow the operator's umask.
pub(super) fn lock(member: &Path) -> anyhow::Result<File> {
    // All threads share the umask. Those that already run create only private files.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(SHARED));
    let path = layout::lock(member);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(|error| path_error(&path, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(anyhow!("{} is in use by another process", member.display()))
        }
        Err(TryLockError::Error(error)) => Err(path_error(&path, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn files_made_in_a_locked_directory_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let _lock = lock(dir.path()).unwrap();
        let file = dir.path().join("000001.sst");
        fs::write(&file, "a value").unwrap();
        assert_eq!(
            (mode(&file), mode(&layout::lock(dir.path()))),
            (0o600, 0o600)
        );
    }

    #[test]
    fn older_files_become_private_and_foreign_ones_stay() {
        let dir = tempfile::tempdir().unwrap();
        let log = "0000000000000001.log";
        let table = [
            ("wal", log, 0o600),
            ("wal", "0000000000000000-0000000000000000.wal", 0o600),
            ("snap", "0000000000000002-0000000000000065.snap", 0o600),
            ("snap", "notes", 0o644),
            ("wal", "README", 0o644),
            ("wal", "etcd.log", 0o644),
            ("state", "CURRENT", 0o600),
            ("state", "000007.sst", 0o600),
            ("state", "MANIFEST-000004", 0o600),
        ];
        for (place, name, _) in table {
            let place = dir.path().join(place);
            fs::create_dir_all(&place).unwrap();
            fs::write(place.join(name), "").unwrap();
            fs::set_permissions(place.join(name), Permissions::from_mode(0o644)).unwrap();
        }
        let places = ["wal", "snap", "state"].map(|place| dir.path().join(place));
        for place in &places {
            fs::set_permissions(place, Permissions::from_mode(0o755)).unwrap();
        }
        for place in [&[dir.path().to_owned()], &places[..]].concat() {
            make_dir(&place).unwrap();
        }
        assert_eq!(places.map(|place| mode(&place)), [PRIVATE; 3]);
        for (place, name, expected) in table {
            assert_eq!(mode(&dir.path().join(place).join(name)), expected, "{name}");
        }
    }
}
