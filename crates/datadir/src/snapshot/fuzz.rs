//! Fuzz targets: arbitrary rows as an etcd snapshot, and arbitrary bytes as a compressed one.

use super::{
    Compactions, File, compression::expand_up_to, hash_kv, import, packing::Packed, status,
};
use std::{collections::BTreeMap, fs, os::unix::fs::FileExt as _};
use sternpost_bolt::Writer;
use sternpost_storage::{Importer, StorageOptions};
use tempfile::TempDir;

/// etcd's buckets, plus an unknown bucket that the readers must ignore.
const BUCKETS: [&str; 8] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "key",
    "lease",
    "meta",
    "other",
];

/// Builds a snapshot file from the input. Each row in the input begins with three bytes: the
/// bucket, the key length and the value length. The key and the value follow. The snapshot readers
/// must either read the whole file or return an error; they must not panic.
pub fn fuzz_snapshot(data: &[u8]) {
    thread_local! {
        static TEMP_DIR: TempDir = TempDir::new().expect("a temporary directory");
    }
    let mut rows: BTreeMap<&str, BTreeMap<&[u8], &[u8]>> = BTreeMap::new();
    let mut rest = data;
    while let [bucket, key, value, tail @ ..] = rest {
        let (key, tail) = tail.split_at(usize::from(*key).min(tail.len()));
        let (value, tail) = tail.split_at(usize::from(*value).min(tail.len()));
        rest = tail;
        if !key.is_empty() {
            let bucket = BUCKETS[usize::from(*bucket) % BUCKETS.len()];
            rows.entry(bucket).or_default().insert(key, value);
        }
    }
    TEMP_DIR.with(|dir| {
        let path = dir.path().join("snapshot");
        fs::write(&path, written(&rows)).expect("the temporary directory is writable");
        let file = File::open(&path).expect("the snapshot was just written");
        let _ = status(&file);
        let _ = hash_kv(&file, 0);
        let _ = Compactions::of(&file);
        let store = dir.path().join("store");
        // Creating a store is slow, so only some inputs are imported.
        if data.first().is_some_and(|first| first % 16 == 0) {
            let options = StorageOptions::at(&store);
            let mut importer =
                Importer::create(&options).expect("the temporary directory is writable");
            let _ = import(&file, &mut importer, &mut |_| ());
            drop(importer);
            fs::remove_dir_all(&store).expect("the store was just created");
        }
    });
}

/// Expands the input as a compressed file. That may fail, but must stay within the limit.
pub fn fuzz_compression(data: &[u8]) {
    let bytes_max = data.len() as u64 + 4096;
    let file = tempfile::tempfile().expect("the temporary directory is writable");
    file.write_all_at(data, 0).expect("the file is ours");
    let _ = Packed::with_crlf(&file);
    if let Ok(expanded) = expand_up_to(file, bytes_max) {
        assert!(expanded.metadata().expect("the file is open").len() <= bytes_max);
    }
}

fn written(rows: &BTreeMap<&str, BTreeMap<&[u8], &[u8]>>) -> Vec<u8> {
    let pass = |mut writer: Writer| {
        let mut bytes = Vec::new();
        for (bucket, rows) in rows {
            writer
                .bucket(bucket.as_bytes())
                .expect("bucket names are sorted");
            for (key, value) in rows {
                writer.put(key, value).expect("keys are sorted");
                bytes.extend(writer.take());
            }
        }
        let layout = writer.finish().expect("both passes write the same rows");
        bytes.extend(writer.take());
        (layout, bytes)
    };
    let (layout, _) = pass(Writer::measuring());
    pass(Writer::writing(layout)).1
}
