//! The placeholder at `member/snap/db`, the path of etcd's database.
//!
//! Tools such as k0s take this file as the sign of a member that has joined, and backup scripts
//! copy it. So every member has the file, and it is a short text unless etcd may still start on it.
//! etcd and etcdutl refuse the text, whereas they would turn a missing or empty file into an empty
//! database. etcd's own database stays next to it under another name, for `unlock-etcd`.
//!
//! A socket would make a backup script's `cp` fail. But `kubeadm upgrade` reads every file of the
//! directory, and stops at one that it can't open.

use super::{database::Database, source::LOCKED};
use parking_lot::Mutex;
use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};
use sternpost_storage::layout;

/// The first line, which identifies a placeholder and must never change.
const MARK: &str = "This file is not a database: this member runs Sternpost.\n";
const ADVICE: &str = "\
The data is in ../state*. For a backup, run `etcdctl snapshot save`.
`sternpost snapshot restore DATA-DIR` rescues the data of a stopped member.
To go back to etcd, restore such a backup, or see `sternpost unlock-etcd --help`.
";

/// The first write and the start of mixed mode install the placeholder from different threads.
static INSTALLING: Mutex<()> = Mutex::new(());

/// Whether a file is a placeholder or a copy of one.
pub(crate) fn is_placeholder(path: &Path) -> bool {
    let mut first = [0; MARK.len()];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut first));
    read.is_ok() && first == MARK.as_bytes()
}

/// The path of etcd's database in `<data-dir>/member`, if etcd's data is there.
pub fn etcd_database(member: &Path) -> Option<PathBuf> {
    let path = layout::etcd_database(member);
    // If etcd is started while the path is vacant, it creates an empty database before it exits.
    let is_leftover =
        || has_set_aside(member) && Database::open(&path).is_ok_and(|found| found.index == 0);
    (path.exists() && !is_placeholder(&path) && !is_leftover()).then_some(path)
}

/// Whether etcd's database was renamed to make way for the placeholder.
pub(crate) fn has_set_aside(member: &Path) -> bool {
    set_aside(member).exists()
}

/// Puts the placeholder in place, unless it is there. A failure is only logged, because a member
/// must run on a full disk.
pub(crate) fn install(member: &Path) {
    let _installing = INSTALLING.lock();
    let path = layout::etcd_database(member);
    if !is_placeholder(&path)
        && let Err(error) = replace(member)
    {
        tracing::warn!(
            file = %path.display(),
            %error,
            "data directory: failed to write the placeholder for etcd's database; the next start tries again"
        );
    }
}

/// Gives etcd's database its name back, unless a copy was restored there.
pub(crate) fn remove(member: &Path) -> io::Result<()> {
    if !has_set_aside(member) || etcd_database(member).is_some() {
        return Ok(());
    }
    layout::rename(&set_aside(member), &layout::etcd_database(member))
}

/// If the text can't be written, etcd's database is still renamed: a missing file makes a backup
/// fail, but an outdated one doesn't.
fn replace(member: &Path) -> io::Result<()> {
    let (snap, path, aside) = (
        layout::etcd_snap(member),
        layout::etcd_database(member),
        set_aside(member),
    );
    let unfinished = snap.join("db.tmp.placeholder");
    let written = write(&unfinished, &snap);
    if etcd_database(member).is_some() {
        if written.is_ok() {
            // With a second link, the rename does nothing, and the path is never vacant. Not every
            // file system has links.
            let _ = fs::hard_link(&path, &aside);
        }
        layout::rename(&path, &aside)?;
    }
    written.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
    layout::rename(&unfinished, &path)?;
    layout::sync_dir(member)
}

fn write(path: &Path, dir: &Path) -> io::Result<()> {
    layout::make_dir(dir)?;
    let mut file = File::create(path)?;
    file.write_all([MARK, ADVICE].concat().as_bytes())?;
    file.sync_all()
}

fn set_aside(member: &Path) -> PathBuf {
    layout::etcd_snap(member).join(format!("{LOCKED}db"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot;
    use sternpost_bolt::Writer;
    use tempfile::TempDir;

    fn with_database() -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("snap")).unwrap();
        fs::write(layout::etcd_database(dir.path()), "old").unwrap();
        dir
    }

    fn assert_way_back(member: &Path, expected: &str) {
        install(member);
        assert!(is_placeholder(&layout::etcd_database(member)) && etcd_database(member).is_none());
        remove(member).unwrap();
        let database = etcd_database(member).unwrap();
        assert_eq!(fs::read_to_string(database).unwrap(), expected);
    }

    #[test]
    fn a_new_member_gets_a_file_that_is_refused_as_a_database() {
        let dir = tempfile::tempdir().unwrap();
        install(dir.path());
        remove(dir.path()).unwrap();
        assert_eq!(etcd_database(dir.path()), None);
        let refused = snapshot::File::open(&layout::etcd_database(dir.path()))
            .err()
            .unwrap()
            .to_string();
        assert!(refused.contains("etcdctl snapshot save"), "{refused}");
    }

    #[test]
    fn the_database_survives_a_crash_after_any_step() {
        let steps: [fn(&Path); 5] = [
            |_| {},
            |member| fs::write(member.join("snap/db.tmp.placeholder"), "This").unwrap(),
            |member| fs::hard_link(layout::etcd_database(member), set_aside(member)).unwrap(),
            |member| fs::remove_file(layout::etcd_database(member)).unwrap(),
            install,
        ];
        for done in 1..=steps.len() {
            let dir = with_database();
            steps[..done].iter().for_each(|step| step(dir.path()));
            assert_way_back(dir.path(), "old");
        }
    }

    #[test]
    fn without_the_text_no_outdated_database_stays_in_place() {
        let dir = with_database();
        let (member, obstacle) = (dir.path(), dir.path().join("snap/db.tmp.placeholder"));
        fs::create_dir(&obstacle).unwrap();
        install(member);
        assert!(!layout::etcd_database(member).exists());
        fs::remove_dir(obstacle).unwrap();

        // etcd is started by mistake, and leaves an empty database.
        let fill = |mut writer: Writer| {
            writer.bucket(b"meta").unwrap();
            (writer.finish().unwrap(), writer.take())
        };
        let (_, empty) = fill(Writer::writing(fill(Writer::measuring()).0));
        fs::write(layout::etcd_database(member), empty).unwrap();
        assert_way_back(member, "old");
    }

    #[test]
    fn a_database_that_was_restored_over_the_placeholder_is_kept() {
        let dir = with_database();
        install(dir.path());
        fs::write(layout::etcd_database(dir.path()), "restored").unwrap();
        remove(dir.path()).unwrap();
        assert_way_back(dir.path(), "restored");
    }
}
