//! A received snapshot must be durable by the time the leader learns that it is installed. From
//! then on, the leader relies on the snapshot and purges its own log.
//!
//! This executable replaces `fsync` and `fdatasync` to record which data is durable. This works
//! because a symbol in the executable takes precedence over the same symbol in the C library.

#![expect(unsafe_code, reason = "replaces functions of libc")]

use crate::{
    hostile::{begin, outcome},
    nodes::{NodeDir, runtime},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::c_int,
    fs,
    path::{Path, PathBuf},
};

/// The data that syncs have made durable, by path.
static SYNCED: Mutex<BTreeMap<PathBuf, Synced>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Debug, PartialEq)]
enum Synced {
    /// The length of a file.
    File(u64),
    /// The names in a directory at the last sync. The directory may differ by now, because the
    /// storage engine may have compacted files.
    Directory(BTreeSet<String>),
}

impl Synced {
    /// The data that a sync would make durable now.
    fn now(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        if !metadata.is_dir() {
            return Some(Self::File(metadata.len()));
        }
        let entries = fs::read_dir(path).ok()?.flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        Some(Self::Directory(names.collect()))
    }
}

fn sync(number: libc::c_long, file: c_int) -> c_int {
    let path = fs::read_link(format!("/proc/self/fd/{file}"));
    let now = path.map(|path| (Synced::now(&path), path));
    // SAFETY: the call takes a descriptor and touches no memory.
    let result = unsafe { libc::syscall(number, file) } as c_int;
    if let (0, Ok((Some(now), path))) = (result, now) {
        let mut synced = SYNCED.lock();
        match (synced.get_mut(&path), now) {
            (Some(Synced::Directory(names)), Synced::Directory(now)) => names.extend(now),
            (_, now) => drop(synced.insert(path, now)),
        }
    }
    result
}

/// Replaces the libc function of the same name.
#[unsafe(no_mangle)]
pub extern "C" fn fsync(file: c_int) -> c_int {
    sync(libc::SYS_fsync, file)
}

/// Replaces the libc function of the same name.
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(file: c_int) -> c_int {
    sync(libc::SYS_fdatasync, file)
}

fn names<'a>(synced: &'a BTreeMap<PathBuf, Synced>, dir: &Path) -> &'a BTreeSet<String> {
    match synced.get(dir) {
        Some(Synced::Directory(names)) => names,
        other => panic!("{} is not durable: {other:?}", dir.display()),
    }
}

#[test]
fn a_received_snapshot_is_durable_before_it_is_acknowledged() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (node, upload) = begin(dir.path()).await;
        outcome(&node, &upload).await.unwrap();
        let synced = SYNCED.lock().clone();
        node.shutdown().await;
        let own = fs::canonicalize(dir.path()).unwrap().join("own");
        // The store was synced before it was renamed, and its new name was synced afterwards.
        assert!(names(&synced, &own).contains("db.1"));
        let incoming = own.join("incoming");
        let files = upload.offer.files.iter();
        let rows: Vec<_> = files.filter(|file| file.name.ends_with(".sst")).collect();
        assert!(!rows.is_empty());
        for file in rows {
            let name = &file.name;
            assert!(names(&synced, &incoming).contains(name), "{name}");
            let synced = synced.get(&incoming.join(name));
            assert_eq!(synced, Some(&Synced::File(file.bytes)), "{name}");
        }
    });
}
