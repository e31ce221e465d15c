//! Restores the owner of a member's files after a command that ran as root.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::Path,
};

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
