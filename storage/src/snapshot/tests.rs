use super::*;
use crate::{
    StateDigest, StateMachine,
    fixture::{Store, options},
};

fn file(name: &str) -> SnapshotFile {
    SnapshotFile {
        name: name.to_owned(),
        bytes: 1,
    }
}

fn files(names: &[&str]) -> Vec<SnapshotFile> {
    names.iter().copied().map(file).collect()
}

/// Copies a checkpoint file by file, like a transfer.
fn receive(from: &Path, checkpoint: &Checkpoint, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for file in &checkpoint.files {
        let bytes = std::fs::copy(from.join(&file.name), to.join(&file.name)).unwrap();
        assert_eq!(bytes, file.bytes);
    }
}

#[test]
fn a_checkpoint_holds_all_that_was_written_before_it() {
    for mut store in Store::both() {
        let dir = tempfile::tempdir().unwrap();
        for round in 0..50 {
            store.put(&format!("key-{round}"), "value");
            if round % 10 != 0 {
                continue;
            }
            // The test doesn't flush the store, so creating the checkpoint must flush it.
            let path = dir.path().join(format!("checkpoint-{round}"));
            let checkpoint = store.machine.flusher().checkpoint(&path).unwrap();
            assert_eq!(checkpoint.state, store.machine.describe().unwrap());
            assert_eq!(Some(checkpoint.state.applied), store.machine.applied());
            let copy = StateMachine::open(&options(&path)).unwrap();
            let (copy, own) = (copy.read_handle().view(), store.view());
            assert_eq!(copy.keys_total(), own.keys_total());
            assert_eq!(copy.state_digest(), own.state_digest());
        }
    }
}

#[test]
fn an_empty_store_has_nothing_to_copy() {
    for store in Store::both() {
        let dir = tempfile::tempdir().unwrap();
        let refused = store.machine.flusher().checkpoint(&dir.path().join("copy"));
        assert!(refused.unwrap_err().to_string().contains("nothing to copy"));
    }
}

#[test]
fn a_copy_is_checked_marked_and_opened() {
    for mut store in Store::both() {
        store.put("key", "value");
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        let checkpoint = store.machine.flusher().checkpoint(&from).unwrap();
        receive(&from, &checkpoint, &to);
        prepare(&to, &checkpoint.state).unwrap();
        let copy = StateMachine::open(&options(&to)).unwrap();
        assert_eq!(copy.installed().unwrap(), Some(checkpoint.state.applied));
        assert_eq!(copy.describe().unwrap(), checkpoint.state);
        assert_eq!(store.machine.installed().unwrap(), None);
    }
}

#[test]
fn a_copy_that_differs_from_its_summary_is_rejected() {
    let mut store = Store::rocks();
    store.put("key", "value");
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    let checkpoint = store.machine.flusher().checkpoint(&from).unwrap();
    receive(&from, &checkpoint, &to);
    let mut announced = checkpoint.state;
    announced.applied.index += 1;
    let refused = prepare(&to, &announced).unwrap_err().to_string();
    assert!(refused.contains("expected"), "{refused}");
}

#[test]
fn only_file_names_of_a_store_are_accepted() {
    let whole = [
        "000012.sst",
        "000013.blob",
        "CURRENT",
        "MANIFEST-000005",
        "OPTIONS-000007",
    ];
    check_files(&files(&whole)).unwrap();
    check_files(&files(&["ROWS"])).unwrap();
    let bad = [
        "../CURRENT",
        "/etc/passwd",
        "a/b.sst",
        "..",
        ".",
        "",
        ".sst",
        ".blob",
        "12.sst/",
        "12.SST",
        "-1.sst",
        "MANIFEST-",
        "MANIFEST-5/../6",
        "LOG",
        "LOCK",
        "x\0.sst",
        "0000000000000000000000001.sst",
    ];
    for name in bad {
        let mut names = whole.to_vec();
        names.push(name);
        assert!(check_files(&files(&names)).is_err(), "{name:?}");
    }
    let sets: [&[&str]; 6] = [
        &[],
        &["CURRENT"],
        &["MANIFEST-000005", "000001.sst"],
        &["CURRENT", "MANIFEST-000005", "MANIFEST-000006"],
        &["CURRENT", "MANIFEST-000005", "CURRENT"],
        &["ROWS", "CURRENT", "MANIFEST-000005"],
    ];
    for names in sets {
        assert!(check_files(&files(names)).is_err(), "{names:?}");
    }
    let huge = SnapshotFile {
        name: "000001.sst".to_owned(),
        bytes: u64::MAX,
    };
    let mut all = files(&whole);
    all.push(huge);
    assert!(check_files(&all).is_err());
    let many: Vec<_> = (0..=FILES_MAX).map(|n| file(&format!("{n}.sst"))).collect();
    assert!(check_files(&many).is_err());
}

#[test]
fn after_a_switch_only_old_views_see_the_old_store() {
    for [mut ahead, mut behind] in [Store::both(), [Store::rocks(), Store::rocks()]] {
        for round in 0..100 {
            ahead.put(&format!("new-{round}"), "value");
        }
        behind.put("old", "value");
        let (reads, flusher) = (behind.machine.read_handle(), behind.machine.flusher());
        let old_view = reads.view();
        let old_entry = old_view.applied().unwrap().index;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("copy");
        let state = ahead.machine.flusher().checkpoint(&path).unwrap().state;
        prepare(&path, &state).unwrap();
        let other = StateMachine::open(&options(&path)).unwrap();
        let old = behind.machine.switch_to(other);

        assert_eq!(behind.machine.describe().unwrap(), state);
        assert_eq!(reads.view().state_digest(), state.digest);
        assert_eq!(
            reads.digest_at(old_entry),
            None,
            "the digest belongs to the replaced store"
        );
        assert_eq!((old_view.keys_total(), reads.view().keys_total()), (1, 100));
        assert_eq!(reads.sizes().pinned_views, 1);
        // The old store remains readable, but is no longer flushed.
        assert!(old.is_in_use());
        assert_eq!(old_view.count(b"old", b"").unwrap(), 1);
        drop(old_view);
        assert!(!old.is_in_use());
        drop(old);

        (behind.term, behind.index) = (ahead.term, ahead.index);
        behind.put("after", "value");
        assert_eq!(reads.view().keys_total(), 101);
        let (index, digest) = (state.applied.index, state.digest);
        let expected = StateDigest { index, digest };
        assert_eq!(reads.digest_at(index), Some(expected));
        flusher.flush().unwrap();
        assert_eq!(flusher.unflushed_bytes(), 0);
        assert_eq!(reads.sizes().pinned_views, 0);
    }
}

#[test]
fn a_snapshot_may_have_the_maximum_number_of_files_but_no_more() {
    let mut all = files(&["CURRENT", "MANIFEST-000005"]);
    all.extend((all.len()..FILES_MAX).map(|n| file(&format!("{n}.sst"))));
    check_files(&all).unwrap();
    all.push(file("0.sst"));
    let refused = check_files(&all).unwrap_err();
    assert!(refused.contains("exceed the limit"), "{refused}");
}

#[test]
fn the_files_that_rocksdb_creates_on_opening_are_not_listed() {
    let dir = tempfile::tempdir().unwrap();
    let own = ["000012.sst", "CURRENT", "MANIFEST-000005"];
    let ignored = ["IDENTITY", "LOCK", "LOG", "LOG.old.1700000000"];
    for name in own.iter().chain(&ignored) {
        std::fs::write(dir.path().join(name), "x").unwrap();
    }
    assert_eq!(list(dir.path()).unwrap(), files(&own));
}

#[test]
fn a_checksum_covers_the_requested_prefix_of_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    std::fs::write(&path, "123456789 and more").unwrap();
    // 0xe3069283 is the standard check value of CRC-32C, for the input `123456789`.
    let found = checksum(&path, 9, &mut |_| Ok(())).unwrap();
    assert_eq!(found, (9, 0xe306_9283));
}
