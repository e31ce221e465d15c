//! Tests of the KV service.

use super::*;
use crate::write::quota;
use futures_util::future::join_all;
use sternpost_config::Retention;
use sternpost_proto::etcdserverpb::{request_op, response_op};

fn op(request: request_op::Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn put_op(key: &str, value: &str) -> pb::RequestOp {
    op(request_op::Request::RequestPut(pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }))
}

#[tokio::test]
async fn transactions_may_be_nested_as_deeply_as_in_etcd() {
    let mut server = TestServer::start().await;
    let only = |operation| pb::TxnRequest {
        success: vec![operation],
        ..Default::default()
    };
    let nested = |depth| {
        let nest = |inner, _| only(op(request_op::Request::RequestTxn(inner)));
        (0..depth).fold(only(put_op("deep", "1")), nest)
    };
    for depth in [128, 129, 200] {
        assert_refused(server.kv.txn(nested(depth)).await, ApiError::TooManyOps);
    }
    // This client can't decode so deep a response.
    let _ = server.kv.txn(nested(127)).await;
    assert_eq!(server.range(point("deep")).await.unwrap().count, 1);
    server.stop().await;
}

#[tokio::test]
async fn headers_carry_the_revision_and_the_member_id() {
    let mut server = TestServer::start().await;
    let empty = server.range(point("a")).await.unwrap();
    let header = empty.header.unwrap();
    assert_eq!(
        (header.cluster_id, header.member_id),
        (CLUSTER_ID, MEMBER_ID)
    );
    assert_eq!(header.revision, 1, "an empty store is at revision 1");
    assert_eq!(header.raft_term, server.member.node.term());

    assert_eq!(revision(&server.put("a", "1").await.unwrap().header), 2);
    assert_eq!(revision(&server.put("a", "2").await.unwrap().header), 3);
    let old = pb::RangeRequest {
        revision: 2,
        ..point("a")
    };
    let old = server.range(old).await.unwrap();
    assert_eq!(old.kvs[0].value, "1");
    assert_eq!(
        revision(&old.header),
        3,
        "the header has the current revision, not the requested one"
    );

    let delete = |key: &str| pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    let none = server
        .kv
        .delete_range(delete("b"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((none.deleted, revision(&none.header)), (0, 3));
    let one = server
        .kv
        .delete_range(delete("a"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((one.deleted, revision(&one.header)), (1, 4));
    server.stop().await;
}

#[tokio::test]
async fn inner_txn_headers_carry_only_the_revision() {
    let mut server = TestServer::start().await;
    let range = op(request_op::Request::RequestRange(point("a")));
    let txn = pb::TxnRequest {
        success: vec![put_op("a", "1"), range.clone()],
        ..Default::default()
    };
    let answer = server.kv.txn(txn).await.unwrap().into_inner();
    assert!(answer.succeeded);
    let header = answer.header.unwrap();
    assert_eq!((header.revision, header.member_id), (2, MEMBER_ID));
    let Some(response_op::Response::ResponseRange(inner)) = &answer.responses[1].response else {
        panic!("expected a range response");
    };
    assert_eq!(inner.kvs[0].value, "1", "a range sees the put before it");
    let inner = inner.header.unwrap();
    assert_eq!(
        (inner.revision, inner.member_id, inner.raft_term),
        (2, 0, 0)
    );

    let read_only = pb::TxnRequest {
        success: vec![range],
        ..Default::default()
    };
    let applied = server.member.node.status().applied_index;
    let answer = server.kv.txn(read_only).await.unwrap().into_inner();
    assert_eq!(revision(&answer.header), 2);
    let now = server.member.node.status().applied_index;
    assert_eq!(now, applied, "a read-only transaction leaves no entry");
    server.stop().await;
}

#[tokio::test]
async fn checks_refuse_what_etcd_refuses() {
    let mut server = TestServer::start().await;
    assert_refused(server.put("", "1").await, ApiError::EmptyKey);
    assert_refused(server.range(point("")).await, ApiError::EmptyKey);
    let unset = pb::TxnRequest {
        failure: vec![pb::RequestOp { request: None }],
        ..Default::default()
    };
    assert_refused(server.kv.txn(unset).await, ApiError::KeyNotFound);
    let ignore = pb::PutRequest {
        key: "a".into(),
        ignore_value: true,
        ..Default::default()
    };
    assert_refused(server.kv.put(ignore).await, ApiError::KeyNotFound);
    let lease = pb::PutRequest {
        key: "a".into(),
        lease: 7,
        ..Default::default()
    };
    assert_refused(server.kv.put(lease).await, ApiError::LeaseNotFound);
    let future = pb::RangeRequest {
        revision: 99,
        ..point("a")
    };
    assert_refused(server.range(future).await, ApiError::FutureRev);
    server.stop().await;
}

#[tokio::test]
async fn compacted_revisions_cannot_be_read() {
    let mut server = TestServer::start().await;
    for value in ["1", "2", "3"] {
        server.put("a", value).await.unwrap();
    }
    let compact = |revision| pb::CompactionRequest {
        revision,
        physical: true,
    };
    let answer = server.kv.compact(compact(3)).await.unwrap().into_inner();
    assert_eq!(revision(&answer.header), 4);
    assert!(server.member.node.reads().view().compaction_finished());
    assert_refused(server.kv.compact(compact(3)).await, ApiError::Compacted);
    assert_refused(server.kv.compact(compact(5)).await, ApiError::FutureRev);
    let at = |revision| pb::RangeRequest {
        revision,
        ..point("a")
    };
    assert_refused(server.range(at(2)).await, ApiError::Compacted);
    assert_eq!(server.range(at(3)).await.unwrap().kvs[0].value, "2");
    server.stop().await;
}

/// Some clients send requests as large as etcd's limit, which applies to the encoded request and
/// not to the value. If our limit were a few bytes lower, those requests would fail.
#[tokio::test]
async fn request_size_limit_matches_etcd() {
    let config = Config {
        max_request_bytes: 10_000,
        ..config()
    };
    let mut server = TestServer::with(config).await;
    // For a put with a one-byte key near the default limit, etcd counts the size of the value plus
    // 25 bytes. This test uses a smaller limit, at which two protobuf length fields are each one
    // byte shorter.
    server.put("k", &"x".repeat(10_000 - 25 + 2)).await.unwrap();
    let larger = server.put("k", &"x".repeat(10_000 - 25 + 3)).await;
    assert_refused(larger, ApiError::RequestTooLarge);
    // As in etcd, the request is rejected before it counts as a proposal.
    assert_eq!(server.member.metrics.server.proposals_failed.get(), 0);
    server.stop().await;
}

#[tokio::test]
async fn long_range_on_the_pool_returns_correct_results() {
    let mut server = TestServer::start().await;
    for i in 0..200 {
        server.put(&format!("k{i:03}"), "v").await.unwrap();
    }
    let all = server.range(from("k")).await.unwrap();
    assert_eq!((all.kvs.len(), all.count, all.more), (200, 200, false));
    let page = pb::RangeRequest {
        limit: 150,
        serializable: true,
        ..from("k")
    };
    let page = server.range(page).await.unwrap();
    assert_eq!((page.kvs.len(), page.count, page.more), (150, 200, true));
    assert_eq!(page.kvs[..], all.kvs[..150]);
    server.stop().await;
}

#[tokio::test]
async fn a_full_store_refuses_puts_until_it_is_disarmed() {
    let config = Config {
        quota_backend_bytes: 4 << 20,
        ..config()
    };
    let mut server = TestServer::with(config).await;
    let value = "x".repeat(256 << 10);
    let refused = loop {
        if let Err(status) = server.put("k", &value).await {
            break status;
        }
    };
    assert_refused::<()>(Err(refused), ApiError::NoSpace);
    let view = server.member.node.reads().view();
    assert_eq!(view.alarms()[0].member_id, MEMBER_ID);
    drop(view);

    // The NOSPACE alarm blocks every request that needs space, even if there is space left. The
    // alarm is checked before the request is validated.
    assert_refused(server.put("small", "").await, ApiError::NoSpace);
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 1 };
    assert_refused(server.lease.lease_grant(grant).await, ApiError::NoSpace);
    let with_put = pb::TxnRequest {
        success: vec![put_op("t", "1")],
        ..Default::default()
    };
    assert_refused(server.kv.txn(with_put).await, ApiError::NoSpace);
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    assert_eq!(
        server
            .kv
            .delete_range(delete)
            .await
            .unwrap()
            .into_inner()
            .deleted,
        1
    );

    let current = server.member.node.reads().view().revision();
    let compact = pb::CompactionRequest {
        revision: current,
        physical: true,
    };
    server.kv.compact(compact).await.unwrap();
    server
        .maintenance
        .defragment(pb::DefragmentRequest {})
        .await
        .unwrap();
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate.into(),
        member_id: MEMBER_ID,
        alarm: pb::AlarmType::Nospace.into(),
    };
    assert_eq!(
        server
            .maintenance
            .alarm(disarm)
            .await
            .unwrap()
            .into_inner()
            .alarms
            .len(),
        1
    );
    server.put("small", "again").await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn put_larger_than_the_free_quota_raises_the_alarm() {
    let config = Config {
        quota_backend_bytes: 4 << 20,
        max_request_bytes: 1 << 20,
        ..config()
    };
    let mut server = TestServer::with(config).await;
    // The quota is checked first: before the key, and before the limit on the request size.
    let put = pb::PutRequest {
        value: vec![0; 1_400_000].into(),
        ..Default::default()
    };
    let used_max = (4 << 20) - quota::put_cost(&put) + 1;
    let taken = server.member.node.reads().sizes().db_bytes;
    assert!(taken < used_max, "a new store takes {taken} bytes");
    assert_refused(server.kv.put(put.clone()).await, ApiError::EmptyKey);

    let small = Config {
        quota_backend_bytes: 1 << 20,
        ..self::config()
    };
    let mut server = {
        server.stop().await;
        TestServer::with(small).await
    };
    assert_refused(server.kv.put(put).await, ApiError::NoSpace);
    assert_eq!(server.member.node.reads().view().alarms().len(), 1);
    server.stop().await;
}

#[tokio::test]
async fn metrics_count_kv_requests() {
    let mut server = TestServer::start().await;
    server.put("a", "12345").await.unwrap();
    server.range(point("a")).await.unwrap();
    let txn = pb::TxnRequest {
        success: vec![put_op("b", "1"), put_op("c", "1")],
        ..Default::default()
    };
    server.kv.txn(txn).await.unwrap();
    let metrics = &server.member.metrics;
    assert_eq!(metrics.mvcc.put_total.get(), 3);
    assert_eq!(metrics.mvcc.range_total.get(), 1);
    assert_eq!(metrics.mvcc.txn_total.get(), 1);
    assert_eq!(metrics.mvcc.total_put_size.get(), 6 + 2 + 2);
    assert_eq!(metrics.server.proposals_pending.get(), 0);
    assert_eq!(metrics.server.proposals_failed.get(), 0);
    server.stop().await;
}

#[tokio::test]
async fn a_put_that_fills_the_store_is_written_and_refused() {
    const PUTS: usize = 8;
    let config = Config {
        quota_backend_bytes: 1 << 20,
        ..config()
    };
    let mut server = TestServer::with(config).await;
    // The puts are concurrent, so each passes the quota check before any of them is applied.
    let puts = (0..PUTS).map(|number| {
        let (mut kv, key) = (server.kv.clone(), format!("k{number}"));
        let value = vec![b'v'; 200 << 10].into();
        async move {
            let put = pb::PutRequest {
                key: key.into(),
                value,
                ..Default::default()
            };
            kv.put(put).await
        }
    });
    let answers = join_all(puts).await;
    let (taken, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    for answer in refused {
        assert_refused(answer, ApiError::NoSpace);
    }
    let count = pb::RangeRequest {
        count_only: true,
        ..from("k")
    };
    let written = server.range(count).await.unwrap().count;
    assert!(
        written > taken.len() as i64,
        "{written} written, {} taken",
        taken.len()
    );
    server.stop().await;
}

#[tokio::test]
async fn the_leader_alone_compacts_by_itself() {
    let config = || Config {
        auto_compaction_retention: Retention::Time(Duration::from_millis(20)),
        ..config()
    };
    let mut server = TestServer::with(config()).await;
    server.put("a", "1").await.unwrap();
    let compacted = async {
        while server.member.node.reads().view().compact_revision() < 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let compacted = tokio::time::timeout(TIMEOUT, compacted).await;
    compacted.expect("the period is over");
    server.stop().await;

    // Many compaction periods pass while the test waits for the member to report that it has no
    // leader.
    let server = TestServer::without_quorum_by(config());
    server.leaderless().await;
    let proposed = &server.member.metrics.server.proposals_pending;
    assert_eq!(proposed.get(), 0);
    server.stop().await;
}
