//! Measures and frees the space of a store's file system.

use std::{fs, path::Path};

/// The free space of the file system that holds `dir`.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(dir).ok()?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Deletes the replaced files of a closed store. RocksDB renames them and deletes them slowly, so some
/// are left when it closes. After an error, it deletes them when the store is opened again.
pub(crate) fn empty_trash(store: &Path) {
    let entries = fs::read_dir(store).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()) {
        if path.extension().is_some_and(|it| it == "trash") {
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_existing_directory_has_free_space() {
        assert!(free_bytes(Path::new("/")).is_some());
        assert_eq!(free_bytes(Path::new("/no/such")), None);
    }
}
