//! Tests of `RangeStream`.

use super::*;
use sternpost_proto::etcdserverpb::range_request::SortTarget;
use tokio_stream::StreamExt as _;

impl TestServer {
    async fn parts(&mut self, request: pb::RangeRequest) -> Vec<pb::RangeResponse> {
        let stream = self.kv.range_stream(request).await.unwrap().into_inner();
        stream
            .map(|part| part.unwrap().range_response.unwrap())
            .collect()
            .await
    }

    async fn fill(&mut self, keys: usize) {
        self.fill_with(keys, "v").await;
    }

    async fn fill_with(&mut self, keys: usize, value: &str) {
        for i in 0..keys {
            self.put(&format!("k{i:03}"), value).await.unwrap();
        }
    }
}

#[tokio::test]
async fn only_the_last_chunk_has_header_and_count() {
    let mut server = TestServer::start().await;
    server.fill(100).await;
    let parts = server.parts(from("k")).await;
    assert_eq!(parts[0].kvs.len(), 10, "the first part is small");
    let (last, before) = parts.split_last().unwrap();
    for part in before {
        assert_eq!((&part.header, part.more, part.count), (&None, false, 0));
    }
    assert_eq!(
        (revision(&last.header), last.more, last.count),
        (101, false, 100)
    );
    let streamed: Vec<_> = parts.iter().flat_map(|part| part.kvs.clone()).collect();
    assert_eq!(streamed, server.range(from("k")).await.unwrap().kvs);
    server.stop().await;
}

#[tokio::test]
async fn limit_truncates_the_stream_and_sets_more() {
    let mut server = TestServer::start().await;
    server.fill(30).await;
    let limited = pb::RangeRequest {
        limit: 25,
        ..from("k")
    };
    let parts = server.parts(limited).await;
    assert_eq!(parts.iter().map(|part| part.kvs.len()).sum::<usize>(), 25);
    let last = parts.last().unwrap();
    assert_eq!((last.more, last.count), (true, 30));
    server.stop().await;
}

#[tokio::test]
async fn short_and_empty_ranges_are_one_part() {
    let mut server = TestServer::start().await;
    server.fill(10).await;
    let parts = server.parts(from("k")).await;
    assert_eq!(parts.len(), 1);
    assert_eq!((parts[0].kvs.len(), parts[0].count), (10, 10));
    let parts = server.parts(from("x")).await;
    assert_eq!(parts.len(), 1);
    assert_eq!((revision(&parts[0].header), parts[0].count), (11, 0));
    let counted = pb::RangeRequest {
        count_only: true,
        ..from("k")
    };
    let parts = server.parts(counted).await;
    assert_eq!(parts.len(), 1);
    assert_eq!((parts[0].kvs.len(), parts[0].count), (0, 10));
    server.stop().await;
}

#[tokio::test]
async fn unsupported_or_invalid_ranges_are_refused() {
    let mut server = TestServer::start().await;
    let sorted = pb::RangeRequest {
        sort_order: 2,
        ..from("k")
    };
    assert_refused(
        server.kv.range_stream(sorted).await.map(|_| ()),
        ApiError::StreamSortOrder,
    );
    let filtered = pb::RangeRequest {
        min_mod_revision: 1,
        ..from("k")
    };
    assert_refused(
        server.kv.range_stream(filtered).await.map(|_| ()),
        ApiError::StreamRevisionFilter,
    );
    let future = pb::RangeRequest {
        revision: 99,
        ..from("k")
    };
    assert_refused(
        server.kv.range_stream(future).await.map(|_| ()),
        ApiError::FutureRev,
    );
    server.stop().await;
}

/// A request may name a sort target without an order. The stream must then be sorted like the
/// response of Range, and not by key.
#[tokio::test]
async fn sort_target_without_an_order_matches_range() {
    let mut server = TestServer::start().await;
    for i in 0..30 {
        let value = format!("{:02}{}", (i * 7) % 30, "x".repeat(60_000));
        server.put(&format!("k{i:02}"), &value).await.unwrap();
    }
    for limit in [0, 5, 25, 30] {
        let request = pb::RangeRequest {
            limit,
            sort_target: SortTarget::Value.into(),
            ..from("k")
        };
        let parts = server.parts(request.clone()).await;
        let mut whole = parts.last().unwrap().clone();
        whole.kvs = parts.iter().flat_map(|part| part.kvs.clone()).collect();
        assert_eq!(whole, server.range(request).await.unwrap(), "limit {limit}");
        let (_, before) = parts.split_last().unwrap();
        assert!(limit == 5 || before[0].kvs.len() == 10);
        assert!(before.iter().all(|part| part.header.is_none()));
    }
    server.stop().await;
}

#[tokio::test]
async fn stream_at_the_compact_revision_continues() {
    let mut server = TestServer::start().await;
    server.fill_with(50, &"x".repeat(8 << 10)).await;
    let old = pb::RangeRequest {
        revision: 40,
        ..from("k")
    };
    let mut stream = server.kv.range_stream(old).await.unwrap().into_inner();
    let mut keys = stream
        .next()
        .await
        .unwrap()
        .unwrap()
        .range_response
        .unwrap()
        .kvs;
    let compact = pb::CompactionRequest {
        revision: 40,
        physical: true,
    };
    server.kv.compact(compact).await.unwrap();
    while let Some(part) = stream.next().await {
        keys.extend(part.unwrap().range_response.unwrap().kvs);
    }
    assert_eq!(keys.len(), 39, "all keys that existed at revision 40");
    server.stop().await;
}

#[tokio::test]
async fn compaction_ends_a_stream_at_an_older_revision() {
    let mut server = TestServer::start().await;
    // The stream's first response (a chunk of the range) exceeds the size limit for batching
    // responses. The server therefore doesn't read the next chunk until the client requests it.
    server.fill_with(50, &"x".repeat(8 << 10)).await;
    let old = pb::RangeRequest {
        revision: 40,
        ..from("k")
    };
    let mut stream = server.kv.range_stream(old).await.unwrap().into_inner();
    assert!(stream.next().await.unwrap().is_ok());
    let compact = pb::CompactionRequest {
        revision: 51,
        physical: false,
    };
    server.kv.compact(compact).await.unwrap();
    let end = stream.next().await.unwrap().unwrap_err();
    assert_refused::<()>(Err(end), ApiError::Compacted);
    server.stop().await;
}
