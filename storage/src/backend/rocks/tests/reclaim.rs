//! Tests of the rewrites that free space or change the compression.

use super::{super::reclaim::SMALL_BLOB_FILES_MAX, *};
use crate::{options::Compression, schema::rows::LARGE_VALUE_BYTES};

impl Manual {
    /// The number of large values in the blob files, including deleted ones.
    fn large_values(&self) -> u64 {
        self.rocks.database.blobs().unwrap().0 / LARGE_VALUE_BYTES as u64
    }

    fn needs_reclaim(&self) -> bool {
        self.rocks.disk_use().unwrap().unwrap().0.needs_reclaim
    }

    fn rows(&self, family: Family) -> u64 {
        self.table_property(family, "# entries=")
    }
}

/// Returns a database with `files` blob files of ten large values each.
fn with_large_values(files: u32) -> Manual {
    let manual = Manual::new();
    for first in (0..files).map(|file| file * 10) {
        manual.write_file(
            Family::Log,
            first..first + 10,
            Some(&noise(LARGE_VALUE_BYTES, 1)),
        );
    }
    manual.merge(Family::Log);
    assert_eq!(manual.large_values(), u64::from(files) * 10);
    manual
}

#[test]
fn dropping_deleted_history_makes_the_sizes_exact_without_copying_values() {
    let manual = with_large_values(1);
    manual.write_file(Family::Log, 1..10, None);
    manual
        .flusher
        .drop_deleted_history(FlushPace::Full)
        .unwrap();
    assert_eq!(manual.large_values(), 10);
    let in_use = manual.rocks.sizes().unwrap().data_in_use_bytes;
    manual.flusher.defragment().unwrap();
    assert_eq!(manual.large_values(), 1);
    assert!(in_use.abs_diff(manual.rocks.sizes().unwrap().data_bytes) < 1000);
    let kept = get_owned(&manual.rocks, Family::Log, &0u32.to_be_bytes()).unwrap();
    assert_eq!(kept, Some(noise(LARGE_VALUE_BYTES, 1)));
}

#[test]
fn tolerated_garbage_stays_in_the_newest_blob_files() {
    let manual = with_large_values(4);
    manual.write_file(Family::Log, (0..40).step_by(2), None);
    let tolerated = 7 * LARGE_VALUE_BYTES as u64;
    manual
        .flusher
        .drop_garbage(tolerated, FlushPace::Full)
        .unwrap();
    assert_eq!(manual.large_values(), 25);
}

/// Reclaiming copies all live values, so it waits until it frees at least as many bytes.
#[test]
fn blob_files_are_due_once_half_is_garbage_and_are_copied_in_steps() {
    let manual = Manual::new();
    // Each blob file holds many values, so that none consists entirely of garbage.
    manual.set(Family::Log, "write_buffer_size", "33554432");
    manual.write_file(Family::Log, 0..136, Some(&noise(1 << 20, 1)));
    manual.write_file(Family::Log, (0..132).step_by(2), None);
    manual.merge(Family::Log);
    assert!(!manual.needs_reclaim());
    manual.write_file(Family::Log, [21, 61, 101].into_iter(), None);
    manual.merge(Family::Log);
    assert!(manual.needs_reclaim());
    manual.flusher.defragment().unwrap();
    let blobs = manual.rocks.database.files(Family::Log).unwrap().blobs;
    assert!(
        blobs
            .iter()
            .all(|blob| blob.garbage_bytes == 0 && blob.bytes < 26 << 20)
    );
    assert_eq!(blobs.iter().map(|blob| blob.bytes).sum::<u64>() >> 20, 67);
}

#[test]
fn large_blob_files_of_earlier_releases_are_divided_by_a_rewrite() {
    let manual = Manual::new();
    manual.set(Family::Log, "blob_file_size", "268435456");
    // The tables overlap, so they are merged into one.
    let numbers = (0..40).map(|number| number * 7 % 40);
    manual.write_file(Family::Log, numbers, Some(&noise(1 << 20, 1)));
    manual.merge(Family::Log);
    let copied = manual.rocks.reclaim(Reclaim::Compress, FlushPace::Full);
    copied.unwrap();
    drop((manual.rocks, manual.flusher));
    let rocks = Rocks::open(&options(manual.directory.path())).unwrap();
    let blob_files = || rocks.database.files(Family::Log).unwrap().blobs.len();
    assert_eq!(blob_files(), 1);
    rocks.reclaim(Reclaim::Compress, FlushPace::Full).unwrap();
    assert_eq!(blob_files(), 2);
}

#[test]
fn many_small_blob_files_are_merged() {
    let manual = Manual::new();
    let value = noise(BLOB_BYTES_MIN, 1);
    // A limit on the file size is quicker than a flush for each file.
    manual.set(Family::Log, "blob_file_size", "1");
    let files_max = SMALL_BLOB_FILES_MAX as u32;
    manual.write_file(Family::Log, 0..files_max, Some(&value));
    assert!(!manual.needs_reclaim());
    manual.write_file(Family::Log, files_max..files_max + 1, Some(&value));
    assert!(manual.needs_reclaim());
    manual.set(Family::Log, "blob_file_size", "16777216");
    manual.flusher.defragment().unwrap();
    assert!(!manual.needs_reclaim());
}

#[test]
fn a_defragmentation_rewrites_only_files_with_deleted_rows() {
    let manual = with_large_values(1);
    let untouched = manual.files(Family::Log);
    manual.write_file(Family::Log, 10..20, Some(b"v"));
    manual.merge(Family::Log);
    manual.write_file(Family::Log, 12..15, None);
    manual.flusher.defragment().unwrap();
    assert!(untouched.is_subset(&manual.files(Family::Log)));
    assert_eq!(manual.rows(Family::Log), 17);
}

#[test]
fn a_defragmentation_rewrites_current_rows_only_if_many_are_replaced_or_deleted() {
    let replaced = noise(64, 0);
    for (changed, value, rows_left) in [
        (5, None, 1005),
        (40, None, 960),
        (600, Some(&replaced[..]), 1000),
    ] {
        let manual = Manual::new();
        manual.set(Family::Cur, "compression", "kNoCompression");
        manual.write_file(Family::Cur, 0..1000, Some(&noise(64, 1)));
        manual.merge(Family::Cur);
        manual.write_file(Family::Cur, 0..changed, value);
        manual.flusher.defragment().unwrap();
        assert_eq!(manual.rows(Family::Cur), rows_left);
    }
}

#[test]
fn a_defragmentation_reclaims_rows_that_a_snapshot_had_pinned() {
    for family in [Family::Log, Family::Ver] {
        let manual = Manual::new();
        manual.write_file(family, 0..1000, Some(b"v"));
        let snapshot = manual.rocks.snapshot();
        manual.write_file(family, 0..30, None);
        manual.flusher.defragment().unwrap();
        assert_eq!(manual.rows(family), 1030);
        drop(snapshot);
        manual.flusher.defragment().unwrap();
        assert_eq!(manual.rows(family), 970);
    }
}

/// A shutdown must not wait for a rewrite of the whole store.
#[test]
fn no_file_is_rewritten_after_compactions_are_stopped() {
    let manual = with_large_values(1);
    manual.write_file(Family::Log, 0..3, None);
    let before = manual.files(Family::Log);
    manual.flusher.stop_compacting();
    manual.flusher.defragment().unwrap();
    assert_eq!(manual.files(Family::Log), before);
}

#[test]
fn a_rewrite_that_fails_names_the_damaged_file() {
    let (manual, name) = with_a_damaged_block();
    manual.write_file(Family::Log, 0..100, None);
    let message = manual.flusher.defragment().unwrap_err().to_string();
    assert!(message.contains(&name), "{message}");
}

#[test]
fn a_store_keeps_its_compression_until_another_is_chosen() {
    let directory = TempDir::new().unwrap();
    let open = |compression| {
        let options = options(directory.path());
        Rocks::open(&StorageOptions {
            compression,
            ..options
        })
        .unwrap()
    };
    let is_due = |rocks: &Rocks| rocks.disk_use().unwrap().unwrap().0.needs_reclaim;
    let size_after = |rocks: Rocks, goal| {
        rocks.reclaim(goal, FlushPace::Full).unwrap();
        rocks.sizes().unwrap().data_bytes
    };
    let garbage = Reclaim::Garbage { tolerated_bytes: 0 };
    let rocks = open(None);
    // These values resemble each other and not themselves, so only a dictionary shrinks them.
    for number in 0..400 {
        let value = [noise(3000, 1), noise(1000, number.into())].concat();
        rocks
            .write(&row(Family::Log, number, Some(&value)))
            .unwrap();
    }
    rocks.flush().unwrap();
    let lz4 = size_after(rocks, garbage);

    let interrupted = open(Some(Compression::Zstd));
    interrupted.stop_compacting();
    assert_eq!(size_after(interrupted, garbage), lz4);
    assert!(is_due(&open(None)));
    assert!(size_after(open(None), garbage) < lz4 / 2);
    assert!(!is_due(&open(None)) && !is_due(&open(Some(Compression::Zstd))));
    assert!(size_after(open(None), Reclaim::Compress) < lz4 / 2);
    assert!(size_after(open(Some(Compression::Lz4)), garbage) > lz4 * 9 / 10);
}
