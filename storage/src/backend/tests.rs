//! Tests that both engines fulfil the same contract.

use super::*;
use crate::fixture::{crash_image, options};
use tempfile::TempDir;

fn engines(directory: &TempDir) -> [Box<dyn Backend>; 2] {
    [
        Box::new(Memory::default()),
        Box::new(Rocks::open(&options(directory.path())).unwrap()),
    ]
}

fn write(backend: &dyn Backend, rows: &[(&str, Option<&str>)]) {
    let mut batch = WriteBatch::default();
    for (key, value) in rows {
        match value {
            Some(value) => {
                batch.put(Family::Log, key.as_bytes(), value.as_bytes());
            }
            None => batch.delete(Family::Log, key.as_bytes()),
        }
    }
    backend.write(&batch).unwrap();
}

fn rows(read: &dyn Read, from: &str, until: Option<&str>) -> String {
    let mut scan = read
        .scan(Family::Log, from.as_bytes(), until.map(str::as_bytes))
        .unwrap();
    let mut out = Vec::new();
    while let Some((key, value)) = scan.item() {
        out.push(format!(
            "{}={}",
            String::from_utf8_lossy(key),
            String::from_utf8_lossy(value)
        ));
        scan.advance().unwrap();
    }
    scan.advance().unwrap();
    assert!(scan.item().is_none(), "a finished scan has no item");
    out.join(" ")
}

#[test]
fn scans_keep_their_bounds() {
    let directory = TempDir::new().unwrap();
    for backend in engines(&directory) {
        assert_eq!(rows(&*backend, "", None), "");
        write(
            &*backend,
            &[
                ("a", Some("1")),
                ("b", Some("2")),
                ("d", Some("3")),
                ("b", None),
            ],
        );
        assert_eq!(rows(&*backend, "", None), "a=1 d=3");
        assert_eq!(rows(&*backend, "a", Some("d")), "a=1");
        assert_eq!(rows(&*backend, "b", None), "d=3");
        assert_eq!(rows(&*backend, "d", Some("a")), "");
        let mut scan = backend.scan(Family::Log, b"a", Some(b"e")).unwrap();
        scan.seek(b"c").unwrap();
        assert_eq!(scan.item(), Some((b"d".as_slice(), b"3".as_slice())));
        scan.seek(b"e").unwrap();
        assert_eq!(scan.item(), None);
        assert_eq!(
            get_owned(&*backend, Family::Log, b"a").unwrap(),
            Some(b"1".to_vec())
        );
        assert_eq!(get_owned(&*backend, Family::Ver, b"a").unwrap(), None);
    }
}

#[test]
fn try_write_succeeds_without_a_stall() {
    let directory = TempDir::new().unwrap();
    for backend in engines(&directory) {
        let mut batch = WriteBatch::default();
        batch.put(Family::Log, b"a", b"1");
        assert!(backend.try_write(&batch).unwrap());
        assert_eq!(rows(&*backend, "", None), "a=1");
    }
}

#[test]
fn snapshots_do_not_see_later_writes() {
    let directory = TempDir::new().unwrap();
    for backend in engines(&directory) {
        write(&*backend, &[("a", Some("1"))]);
        let snapshot = backend.snapshot();
        write(&*backend, &[("a", Some("2")), ("b", Some("3"))]);
        backend.flush().unwrap();
        assert_eq!(rows(&*snapshot, "", None), "a=1");
        assert_eq!(
            get_owned(&*snapshot, Family::Log, b"a").unwrap(),
            Some(b"1".to_vec())
        );
        assert_eq!(rows(&*backend, "", None), "a=2 b=3");
        drop(backend);
        assert_eq!(
            rows(&*snapshot, "", None),
            "a=1",
            "a snapshot outlives its handle"
        );
    }
}

#[test]
fn a_crash_rolls_all_families_back_to_the_last_flush() {
    let directory = TempDir::new().unwrap();
    let put = |backend: &Rocks, value: &[u8]| {
        let mut batch = WriteBatch::default();
        for family in Family::ALL {
            batch.put(family, b"k", value);
        }
        backend.write(&batch).unwrap();
    };
    let backend = Rocks::open(&options(directory.path())).unwrap();
    put(&backend, b"flushed");
    backend.flush().unwrap();
    put(&backend, b"lost");
    let image = crash_image(directory.path());
    let backend = Rocks::open(&options(image.path())).unwrap();
    for family in Family::ALL {
        assert_eq!(
            get_owned(&backend, family, b"k").unwrap(),
            Some(b"flushed".to_vec()),
            "{family:?}"
        );
    }
}

#[test]
fn a_new_database_is_small() {
    let directory = TempDir::new().unwrap();
    let backend = Rocks::open(&options(directory.path())).unwrap();
    write(&backend, &[("k", Some("v"))]);
    assert!((1..100).contains(&backend.unflushed_bytes()));
    let memtable = backend.sizes().unwrap().data_bytes;
    assert!(memtable < 24 << 10, "{memtable}");
    backend.flush().unwrap();
    assert_eq!(backend.unflushed_bytes(), 0);
    let flushed = backend.sizes().unwrap().data_bytes;
    assert!(flushed < 24 << 10, "{flushed}");
}

#[test]
fn prefix_ends() {
    assert_eq!(prefix_end(b"a").as_deref(), Some(b"b".as_slice()));
    assert_eq!(prefix_end(b"a\xff").as_deref(), Some(b"b".as_slice()));
    assert_eq!(prefix_end(b"\xff\xff"), None);
    assert_eq!(prefix_end(b""), None);
}

#[test]
fn a_scan_that_reaches_the_end_has_not_hit_its_limit() {
    let directory = TempDir::new().unwrap();
    for backend in engines(&directory) {
        write(&*backend, &[("a", Some("1")), ("b", None)]);
        let snapshot = backend.snapshot();
        let mut scan = snapshot.scan_limited(Family::Log, b"", None, 10).unwrap();
        scan.advance().unwrap();
        assert_eq!((scan.item(), scan.hit_limit()), (None, false));
    }
}
