use super::*;
use crate::api::tests::{TestServer, config};
use futures_util::StreamExt as _;
use std::pin::pin;
use sternpost_datadir::snapshot::{File, hash_kv};
use sternpost_proto::internal::command::Verb;
use sternpost_storage::Rejection;
use tonic::Code;

/// Starts a member with a few MiB of data and a partly compacted history.
async fn filled() -> TestServer {
    let directory = Arc::new(tempfile::tempdir().unwrap());
    let server = TestServer::on(directory, config()).await;
    let propose = |verb| server.services.proposer.propose(&Actor::System, verb);
    for number in 0..12u8 {
        let put = pb::PutRequest {
            key: vec![b'k', number % 7].into(),
            value: vec![number; 1 << 20].into(),
            ..Default::default()
        };
        propose(Verb::Put(put)).await.unwrap();
    }
    let compaction = pb::CompactionRequest {
        revision: 9,
        physical: false,
    };
    propose(Verb::Compaction(compaction)).await.unwrap();
    server
}

/// Waits for a condition. There is no timeout here, because each test has a time limit.
async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn streamed_snapshot_is_a_valid_etcd_file() {
    let server = filled().await;
    let view = server.member.node.reads().view();
    let mut stream = pin!(server.services.snapshots.start(&Actor::System).unwrap());
    let (mut file, mut left) = (Vec::new(), None);
    while let Some(message) = stream.next().await {
        let message = message.unwrap();
        file.extend_from_slice(&message.blob);
        let before = left.replace(message.remaining_bytes);
        let sent = message.blob.len() as u64;
        assert!(sent <= MESSAGE_BYTES as u64);
        assert!(
            before.is_none_or(|before| before == message.remaining_bytes + sent || before == 0)
        );
    }
    assert_eq!(left, Some(0));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("snapshot");
    std::fs::write(&path, &file).unwrap();
    let file = File::open(&path).unwrap();
    file.check().unwrap();
    for revision in [0, 9, 10, 11] {
        let found = hash_kv(&file, revision).unwrap().unwrap();
        let mut task = view.hash_kv(revision).unwrap();
        let expected = task.step(usize::MAX).unwrap().unwrap();
        assert_eq!(found.hash, expected.hash, "at {revision}");
        assert_eq!(found.hash_revision, expected.hash_revision);
        assert_eq!(found.compact_revision, expected.compact_revision);
    }
    let refused = [8, 99].map(|revision| hash_kv(&file, revision).unwrap());
    let expected = [Rejection::Compacted, Rejection::FutureRevision];
    assert_eq!(refused, expected.map(Err));
    drop(view);
    server.stop().await;
}

#[tokio::test]
async fn snapshot_is_aborted_if_the_client_stops_reading() {
    let server = filled().await;
    let snapshots = Snapshots {
        read_timeout: Duration::from_millis(50),
        ..Snapshots::new(server.services.reader.clone())
    };
    let mut stream = pin!(snapshots.start(&Actor::System).unwrap());
    stream.next().await.unwrap().unwrap();
    until(|| snapshots.free.available_permits() == SNAPSHOTS_MAX).await;
    until(|| server.member.node.reads().sizes().pinned_views == 0).await;
    let mut last = None;
    while let Some(next) = stream.next().await {
        last = Some(next);
    }
    assert_eq!(last.unwrap().unwrap_err().code(), Code::Aborted);
    server.stop().await;
}

#[tokio::test]
async fn concurrent_snapshots_are_limited() {
    let server = filled().await;
    let snapshots = &server.services.snapshots;
    let start = || snapshots.start(&Actor::System);
    let all: Vec<_> = (0..SNAPSHOTS_MAX).map(|_| start().ok().unwrap()).collect();
    assert_eq!(start().err(), Some(ApiError::RequestTooManyRequests));
    drop(all);
    until(|| start().is_ok()).await;
    server.stop().await;
}
