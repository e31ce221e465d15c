//! Defragments the database of a stopped etcd by rewriting it without its free pages.
//!
//! The copy is written next to the original, compared with it, and then renamed over it. An
//! interruption at any time leaves the original unchanged.

use anyhow::anyhow;
use std::{
    fs::{self, Permissions, TryLockError},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
};
use sternpost_bolt::{Layout, Writer};
use sternpost_datadir::{
    inventory::{Holding, Inventory},
    snapshot::{self, File},
};
use sternpost_storage::layout;

/// The copy is written in chunks of this size.
const PIECE_BYTES: usize = 1 << 20;

/// Returns the path of etcd's database in `data_dir`. Returns `None` if there is no such file, or
/// if the directory already holds a Sternpost store.
pub fn of_etcd(data_dir: &Path) -> anyhow::Result<Option<PathBuf>> {
    let found = Inventory::of(&layout::member(data_dir), None)?;
    Ok(found
        .etcd_database
        .filter(|path| found.holding == Holding::Etcd && path.is_file()))
}

/// Rewrites a database; returns its file size before and after.
pub fn defragment(path: &Path) -> anyhow::Result<(u64, u64)> {
    let at = |path: &Path, error: io::Error| anyhow!("{}: {error}", path.display());
    // A running etcd holds a lock on its database file, so `try_lock` detects it.
    let original = open_for_lock(path).map_err(|error| at(path, error))?;
    original.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => anyhow!(
            "{} is in use by another process: stop the member first",
            path.display()
        ),
        TryLockError::Error(error) => at(path, error),
    })?;
    let before = original.metadata().map_err(|error| at(path, error))?.len();
    let rows = File::open(path)?;
    // If the process is interrupted, etcd removes a leftover file with this name at its next start.
    let copy = path.with_file_name("db.tmp.defrag");
    let written = write(&rows, &copy)
        .and_then(|()| verify_copy(&rows, &copy))
        .and_then(|()| {
            let replaced = replace(&original, &copy, path);
            replaced.map_err(|error| at(path, error))
        });
    if written.is_err() {
        // Ignore a failed removal, so that the original error is reported.
        let _ = fs::remove_file(&copy);
    }
    written?;
    let after = fs::metadata(path).map_err(|error| at(path, error))?.len();
    Ok((before, after))
}

/// NFS turns an exclusive lock into a byte-range lock, which needs a file that is open for writing.
fn open_for_lock(path: &Path) -> io::Result<fs::File> {
    let writable = fs::File::options().read(true).write(true).open(path);
    writable.or_else(|_| fs::File::open(path))
}

fn write(rows: &File, copy: &Path) -> anyhow::Result<()> {
    let layout = pass(rows, Writer::measuring(), &mut |_| Ok(()))?;
    let at = |error: io::Error| anyhow!("{}: {error}", copy.display());
    let mut options = fs::File::options();
    let options = options.create(true).truncate(true).write(true).mode(0o600);
    let mut file = options.open(copy).map_err(at)?;
    pass(rows, Writer::writing(layout), &mut |bytes| {
        file.write_all(bytes).map_err(at)
    })?;
    file.sync_all().map_err(at)
}

/// Feeds all rows to `writer`, and calls `out` with the bytes that the writer produces.
fn pass(
    rows: &File,
    mut writer: Writer,
    out: &mut dyn FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<Layout> {
    for bucket in rows.buckets()? {
        writer.bucket(&bucket)?;
        rows.each(&bucket, &mut |key, value| {
            writer.put(key, value)?;
            if writer.ready() < PIECE_BYTES {
                Ok(())
            } else {
                out(&writer.take())
            }
        })?;
    }
    let layout = writer.finish()?;
    out(&writer.take())?;
    Ok(layout)
}

/// Compares the copy with the original.
fn verify_copy(rows: &File, copy: &Path) -> anyhow::Result<()> {
    let summary = |file: &File| {
        let status = snapshot::status(file)?;
        anyhow::Ok((status.hash, status.revision, status.keys))
    };
    if summary(rows)? == summary(&File::open(copy)?)? {
        Ok(())
    } else {
        Err(anyhow!(
            "the rewritten database differs: nothing was changed"
        ))
    }
}

/// Replaces the original with the copy, preserving owner and permissions.
fn replace(original: &fs::File, copy: &Path, path: &Path) -> io::Result<()> {
    let found = original.metadata()?;
    fs::set_permissions(copy, Permissions::from_mode(found.mode() & 0o777))?;
    let made = fs::metadata(copy)?;
    if (made.uid(), made.gid()) != (found.uid(), found.gid()) {
        chown(copy, Some(found.uid()), Some(found.gid()))?;
    }
    layout::rename(copy, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of the database's free pages.
    const FREE_BYTES: usize = 64 << 10;

    fn database(dir: &Path) -> PathBuf {
        let path = dir.join("member/snap/db");
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let rows = [("a", "1"), ("b", "2")];
        let fill = |mut writer: Writer| {
            writer.bucket(b"meta").unwrap();
            for (key, value) in rows {
                writer.put(key.as_bytes(), value.as_bytes()).unwrap();
            }
            let layout = writer.finish().unwrap();
            (layout, writer.take())
        };
        let (layout, _) = fill(Writer::measuring());
        let (_, mut bytes) = fill(Writer::writing(layout));
        bytes.resize(bytes.len() + FREE_BYTES, 0);
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        path
    }

    #[test]
    fn defragment_drops_free_pages_and_keeps_rows() {
        let dir = tempfile::tempdir().unwrap();
        let path = database(dir.path());
        assert_eq!(of_etcd(dir.path()).unwrap(), Some(path.clone()));
        let (before, after) = defragment(&path).unwrap();
        assert_eq!(before - after, FREE_BYTES as u64);
        let file = File::open(&path).unwrap();
        assert_eq!(file.value("meta", "b").unwrap().unwrap(), b"2");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn the_database_is_opened_for_the_lock_that_nfs_takes() {
        let dir = tempfile::tempdir().unwrap();
        let file = open_for_lock(&database(dir.path())).unwrap();
        rustix::fs::fcntl_lock(file, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
    }

    /// A directory named `state.1` also shows that Sternpost has taken over. The store directory
    /// gets such a numbered name once the member has installed a snapshot from another member.
    #[test]
    fn etcd_database_is_ignored_after_a_takeover() {
        let dir = tempfile::tempdir().unwrap();
        let path = database(dir.path());
        fs::create_dir(dir.path().join("member/state.1")).unwrap();
        fs::write(dir.path().join("member/state.1/CURRENT"), "").unwrap();
        assert_eq!(of_etcd(dir.path()).unwrap(), None);
        assert!(path.exists());
    }

    #[test]
    fn a_database_in_use_or_damaged_stays_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = database(dir.path());
        let running = fs::File::open(&path).unwrap();
        running.try_lock().unwrap();
        assert!(
            defragment(&path)
                .unwrap_err()
                .to_string()
                .contains("in use")
        );
        drop(running);
        let mut bytes = fs::read(&path).unwrap();
        bytes[3 * 4096 + 8] ^= 0xff;
        fs::write(&path, &bytes).unwrap();
        defragment(&path).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), bytes);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }
}
