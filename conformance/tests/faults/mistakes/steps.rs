//! Steps that the tests of this module share.

use futures_util::{StreamExt as _, stream};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use sternpost_conformance::cluster::{Cluster, START_LIMIT};
use sternpost_conformance::work::content::{Content, Kind};
use sternpost_conformance::{disk::wal, wait};
use sternpost_proto::etcdserverpb as pb;

/// With these flags, [`purge_log`] has its effect.
pub const SHORT_LOG: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=100"];
/// More entries than such a log keeps plus those that one purge removes.
const PURGING_WRITES: usize = 1400;
/// The key of a value that is only in a blob file, where no background work reads it.
const LARGE_KEY: &str = "large";
const LARGE_VALUE: Content = Content {
    kind: Kind::Random,
    bytes: 64 << 10,
    seed: 1,
};

/// Repeats a put until it is acknowledged.
pub async fn put(cluster: &Cluster, nth: usize, key: &'static str, value: &[u8]) {
    wait::until_async("a put", START_LIMIT, || async {
        let request = pb::PutRequest {
            key: key.into(),
            value: value.to_vec().into(),
            ..Default::default()
        };
        cluster.client(nth).kv.put(request).await.ok()
    })
    .await;
}

/// Repeats a read until it is answered. Returns the value, if the key exists.
pub async fn get(cluster: &Cluster, nth: usize, key: &'static str) -> Option<Vec<u8>> {
    let found = wait::until_async("a read", START_LIMIT, || async {
        let request = pb::RangeRequest {
            key: key.into(),
            ..Default::default()
        };
        cluster.client(nth).kv.range(request).await.ok()
    });
    let found = found.await.into_inner().kvs;
    found.first().map(|kv| kv.value.to_vec())
}

/// Writes so much through a member that a stopped one will need a snapshot.
pub async fn purge_log(cluster: &Cluster, nth: usize) {
    let client = cluster.client(nth).kv;
    let puts = stream::repeat_with(|| {
        let request = pb::PutRequest {
            key: "filler".into(),
            ..Default::default()
        };
        let mut client = client.clone();
        async move { client.put(request).await }
    });
    let acknowledged = puts
        .buffer_unordered(50)
        .filter(|it| std::future::ready(it.is_ok()));
    let written = acknowledged.take(PURGING_WRITES).count();
    let written = tokio::time::timeout(START_LIMIT, written).await;
    written.expect("the cluster accepts writes");
}

/// Waits until a member has made its first purge, which follows a flush in the background.
pub fn wait_purged(cluster: &Cluster, nth: usize) {
    let segment = cluster.member(nth).wal_dir().join("0000000000000001.log");
    wait::until("the log is purged", START_LIMIT, || {
        let records = wal::records(&fs::read(&segment).expect("small entries fill no segment"));
        records.iter().any(|it| it.kind == wal::PURGE).then_some(())
    });
}

/// Puts a large value, and changes a bit of it on the disk of member `nth`.
pub async fn damage_large_value(cluster: &Cluster, nth: usize) {
    put(cluster, nth, LARGE_KEY, &LARGE_VALUE.value(0)).await;
    let mut client = cluster.client(nth).maintenance;
    let flushed = client.defragment(pb::DefragmentRequest {}).await;
    flushed.expect("all is well so far");
    let blobs = store_files(cluster, nth, ".blob");
    assert!(!blobs.is_empty());
    blobs
        .iter()
        .for_each(|file| flip_bit(file, LARGE_VALUE.bytes / 2));
}

/// Reads the value of [`damage_large_value`] from a member.
pub async fn assert_large_value_is_intact(cluster: &Cluster, nth: usize) {
    let found = get(cluster, nth, LARGE_KEY).await;
    assert!(found == Some(LARGE_VALUE.value(0).to_vec()));
}

/// The files of a member's stores whose names contain `part`, in order.
pub fn store_files(cluster: &Cluster, nth: usize, part: &str) -> Vec<PathBuf> {
    let list = |dir: PathBuf, part: &str| {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let named = entries.filter(|it| it.file_name().to_string_lossy().contains(part));
        named.map(|it| it.path()).collect::<Vec<_>>()
    };
    let stores = list(cluster.member(nth).data_dir().join("member"), "state");
    let mut files: Vec<_> = stores.into_iter().flat_map(|it| list(it, part)).collect();
    files.sort();
    files
}

/// Changes a file in place, so that a process that has opened it reads the damage.
pub fn flip_bit(file: &Path, offset: usize) {
    let file = fs::File::options().read(true).write(true).open(file);
    let (file, mut byte) = (file.expect("the file is ours"), [0]);
    let read = file.read_exact_at(&mut byte, offset as u64);
    let written = read.and_then(|()| file.write_all_at(&[byte[0] ^ 1], offset as u64));
    written.expect("the file has that byte");
}

pub fn wait_logged(cluster: &Cluster, nth: usize, text: &str) {
    wait::until(text, START_LIMIT, || {
        cluster.member(nth).log_text().contains(text).then_some(())
    });
}
