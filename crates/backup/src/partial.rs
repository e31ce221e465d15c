//! Partial files that interrupted uploads leave in a local directory. Each is named after its
//! backup, followed by `#` and a number. The store's listings don't show these files.

use crate::name::Name;
use std::{fs, io, path::Path, time::SystemTime};

/// Deletes the partial files in a cluster's directory that were last modified before `before`.
pub fn delete(cluster: &Path, before: SystemTime) -> io::Result<()> {
    for file in fs::read_dir(cluster)? {
        let file = file?;
        if is_partial(&file.file_name().to_string_lossy()) {
            delete_if_old(&file.path(), before)?;
        }
    }
    Ok(())
}

/// A running upload may have renamed the file since it was listed.
fn delete_if_old(file: &Path, before: SystemTime) -> io::Result<()> {
    let delete = || {
        if fs::symlink_metadata(file)?.modified()? < before {
            fs::remove_file(file)
        } else {
            Ok(())
        }
    };
    match delete() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        deleted => deleted,
    }
}

fn is_partial(name: &str) -> bool {
    name.split_once('#')
        .is_some_and(|(name, number)| name.parse::<Name>().is_ok() && number.parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_part_that_has_vanished_is_no_error() {
        let dir = tempfile::tempdir().unwrap();
        delete_if_old(&dir.path().join("renamed"), SystemTime::now()).unwrap();
    }

    #[test]
    fn only_old_parts_of_backups_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = dir.path().join("00000000000000aa");
        fs::create_dir(&cluster).unwrap();
        let now = SystemTime::now();
        let table = [
            ("Full-00000000-00000007-1000#1", 2, false),
            ("Full-00000000-00000007-1000#2", 0, true),
            ("Full-00000000-00000007-1000", 2, true),
            ("notes#1", 2, true),
        ];
        for (name, hours, _) in table {
            let file = fs::File::create(cluster.join(name)).unwrap();
            file.set_modified(now - Duration::from_secs(hours * 3600))
                .unwrap();
        }
        delete(&cluster, now - Duration::from_secs(3600)).unwrap();
        for (name, _, stays) in table {
            assert_eq!(cluster.join(name).exists(), stays, "{name}");
        }
    }
}
