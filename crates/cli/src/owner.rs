//! Restores the owner of a member's files after a command that ran as root.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
};
use sternpost_storage::layout;

/// The user ID of root.
const ROOT: u32 = 0;

/// Gives the root-owned files in `dir` to the user who owns `dir`. The member runs as that user,
/// and could not read the files otherwise.
pub fn restore_owner(dir: &Path) -> io::Result<()> {
    let owner = fs::metadata(dir)?;
    if owner.uid() == ROOT {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.metadata()?.uid() == ROOT {
            lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

/// Like [`restore_owner`], also for the folders in `dir`. Only root can change owners.
pub fn restore_owner_of_folders(dir: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    restore_owner(dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            restore_owner(&entry.path())?;
        }
    }
    Ok(())
}

/// Gives a member that root has just restored to the owner of its data directory. `wal_dir` is empty
/// by default. The other folders in both directories may be sources, and stay as they are.
pub fn restore_owner_of_member(data_dir: &Path, wal_dir: &Path) -> io::Result<()> {
    let owner = fs::metadata(data_dir)?;
    if !rustix::process::geteuid().is_root() || owner.uid() == ROOT {
        return Ok(());
    }
    let member = layout::member(data_dir);
    let wal = layout::log(&member, Some(wal_dir));
    for dir in [
        layout::store(&member),
        layout::etcd_snap(&member),
        wal,
        member,
    ] {
        for entry in layout::if_found(fs::read_dir(&dir))?.into_iter().flatten() {
            let path = entry?.path();
            if path.is_file() {
                lchown(path, Some(owner.uid()), Some(owner.gid()))?;
            }
        }
        layout::if_found(lchown(dir, Some(owner.uid()), Some(owner.gid())))?;
    }
    Ok(())
}
