//! Tests that no blob file outlives the job that failed to complete it.

use crate::{
    backend::{Backend as _, FlushPace, Reclaim, Rocks, WriteBatch, get_owned},
    fixture::{noise, options},
    schema::Family,
};
use std::{fs, path::PathBuf};
use tempfile::TempDir;

const VALUE_BYTES: usize = 20 << 10;

/// Returns a database with ten values in one blob file, and that file.
fn with_blob_file(directory: &TempDir) -> (Rocks, PathBuf) {
    let rocks = Rocks::open(&options(directory.path())).unwrap();
    let mut batch = WriteBatch::default();
    for number in 0..10 {
        batch.put(Family::Log, &[number], &noise(VALUE_BYTES, number.into()));
    }
    rocks.write(&batch).unwrap();
    rocks.flush().unwrap();
    let [file] = blob_files(directory).try_into().unwrap();
    (rocks, file)
}

fn blob_files(directory: &TempDir) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.path()).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let is_blob = |path: &PathBuf| path.extension().is_some_and(|it| it == "blob");
    paths.filter(is_blob).collect()
}

#[test]
fn a_start_deletes_the_blob_files_that_a_crash_has_left_incomplete() {
    let directory = TempDir::new().unwrap();
    let (rocks, live) = with_blob_file(&directory);
    drop(rocks);
    let begun = &fs::read(&live).unwrap()[..3 * VALUE_BYTES];
    fs::write(directory.path().join("000900.blob"), begun).unwrap();
    fs::write(directory.path().join("000901.blob"), "").unwrap();
    let rocks = Rocks::open(&options(directory.path())).unwrap();
    assert_eq!(blob_files(&directory), [live]);
    let value = get_owned(&rocks, Family::Log, &[9]).unwrap();
    assert_eq!(value, Some(noise(VALUE_BYTES, 9)));
}

#[test]
fn a_start_keeps_a_truncated_file_of_the_store_and_the_files_of_others() {
    let directory = TempDir::new().unwrap();
    let (rocks, live) = with_blob_file(&directory);
    drop(rocks);
    let foreign = directory.path().join("copy of 000012.blob");
    let truncated = &fs::read(&live).unwrap()[..3 * VALUE_BYTES];
    fs::write(&live, truncated).unwrap();
    fs::write(&foreign, truncated).unwrap();
    drop(Rocks::open(&options(directory.path())));
    assert!(live.exists() && foreign.exists());
}

#[test]
fn a_rewrite_that_fails_leaves_no_blob_file() {
    let directory = TempDir::new().unwrap();
    let (rocks, live) = with_blob_file(&directory);
    let mut bytes = fs::read(&live).unwrap();
    bytes[5 * VALUE_BYTES + VALUE_BYTES / 2] ^= 1;
    fs::write(&live, bytes).unwrap();
    rocks
        .reclaim(Reclaim::Compress, FlushPace::Full)
        .unwrap_err();
    assert_eq!(blob_files(&directory), [live]);
}
