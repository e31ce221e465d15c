//! Tests requests whose responses have to wait for memory, or can never get it.

use super::*;
use crate::{
    actor::{Actor, Client},
    memory::Use,
    read::of_write::Returned,
    rpc::tests::frame,
};
use futures_util::{TryStreamExt as _, future::try_join_all};
use http_body_util::BodyExt as _;
use prost::Message as _;
use sternpost_proto::{
    etcdserverpb::{range_request::SortTarget, request_op::Request},
    mvccpb::KeyValue,
};

/// A member whose responses may have 39 MiB.
async fn small() -> TestServer {
    let config = Config {
        sternpost_memory_limit: 128 << 20,
        ..config()
    };
    TestServer::with(config).await
}

/// A small member with 44 MB of values.
async fn filled() -> TestServer {
    let mut server = small().await;
    server.kv = server.kv.clone().max_decoding_message_size(usize::MAX);
    for number in 0..44 {
        let value = format!("{number:02}").repeat(500_000);
        server.put(&format!("k{number:02}"), &value).await.unwrap();
    }
    server
}

pub(super) fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let operations = requests
        .into_iter()
        .map(|it| pb::RequestOp { request: Some(it) });
    pb::TxnRequest {
        success: operations.collect(),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_response_that_can_never_fit_is_refused_and_changes_nothing() {
    let mut server = filled().await;
    let refusal = ApiError::ResponseTooLarge;
    assert_refused(server.range(from("k")).await.map(drop), refusal);
    let sorted = pb::RangeRequest {
        sort_target: 2,
        ..from("k")
    };
    assert_refused(server.range(sorted.clone()).await.map(drop), refusal);
    assert_refused(server.kv.range_stream(sorted).await.map(drop), refusal);
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: true,
    };
    assert_refused(
        server.kv.delete_range(delete.clone()).await.map(drop),
        refusal,
    );
    for txn in [
        txn(vec![Request::RequestRange(point("k00")); 44]),
        txn([Request::RequestTxn(txn(vec![
            Request::RequestRange(point(
                "k00"
            ));
            44
        ]))]),
        txn([Request::RequestDeleteRange(delete)]),
        txn([Request::RequestTxn(txn([Request::RequestRange(from("k"))]))]),
    ] {
        assert_refused(server.kv.txn(txn).await.map(drop), refusal);
    }
    let chunks = server
        .kv
        .range_stream(from("k"))
        .await
        .unwrap()
        .into_inner();
    let keys = chunks.map_ok(|chunk| chunk.range_response.unwrap().kvs);
    assert_eq!(keys.try_concat().await.unwrap().len(), 44);
    server.stop().await;
}

#[tokio::test]
async fn reads_that_had_to_wait_return_the_same_as_others() {
    let mut server = filled().await;
    let sorted = pb::RangeRequest {
        sort_order: 2,
        ..from("k28")
    };
    let old = pb::RangeRequest {
        revision: 30,
        ..from("k05")
    };
    for request in [from("k10"), sorted, old, from("k37"), point("k07")] {
        let alone = server.range(request.clone()).await.unwrap();
        let reads = (0..6).map(async |_| {
            let mut kv = server.kv.clone();
            assert!(kv.range(request.clone()).await?.into_inner() == alone);
            let txn = kv.txn(txn([Request::RequestRange(request.clone())])).await?;
            let response = txn.into_inner().responses.remove(0).response;
            assert!(matches!(response, Some(pb::response_op::Response::ResponseRange(it)) if it.kvs == alone.kvs));
            Ok::<_, Status>(())
        });
        try_join_all(reads).await.unwrap();
    }
    server.stop().await;
}

#[tokio::test]
async fn a_paused_range_stream_does_not_delay_the_largest_list() {
    let mut server = filled().await;
    let port = Port::new(&server.services, &server.stopping);
    let body = ResponseBody::from(frame(&from("k").encode_to_vec()));
    let request = http::Request::post("/etcdserverpb.KV/RangeStream").body(body);
    let mut paused = port.0.answer(request.unwrap(), &port.1).await;
    paused.frame().await.unwrap().unwrap();
    assert!(port.1.account.bytes(Use::Unsent) > 1 << 20);
    server.kv = KvClient::new(port).max_decoding_message_size(usize::MAX);
    let list = tokio::time::timeout(TIMEOUT, server.range(from("k05"))).await;
    assert_eq!(list.unwrap().unwrap().kvs.len(), 39);
    drop(paused);
    server.stop().await;
}

#[tokio::test]
async fn a_write_reserves_twice_the_memory_of_the_keys_and_values_that_it_loads() {
    const KEYS: usize = 200;
    let mut server = small().await;
    for number in 0..KEYS {
        server
            .put(&format!("k{number}"), &"v".repeat(1000))
            .await
            .unwrap();
    }
    let loaded =
        server.range(from("k")).await.unwrap().encoded_len() + KEYS * size_of::<KeyValue>();
    let actor = Actor::Client(Client {
        credentials: None,
        connection: Port::new(&server.services, &server.stopping).1,
        by_gateway: false,
        audit: None,
        meter: None,
    });
    for (keys_only, sort_target, expected) in [
        (false, SortTarget::Key, 2 * loaded..2 * loaded + 1000),
        (true, SortTarget::Value, 2 * loaded..2 * loaded + 1000),
        (true, SortTarget::Key, 1..loaded / 2),
    ] {
        let request = txn([Request::RequestRange(pb::RangeRequest {
            keys_only,
            sort_target: sort_target.into(),
            ..from("k")
        })]);
        let reader = &server.services.reader;
        let reserved = reader.reserve_for_write(&actor, Returned::by_txn(&request));
        let bytes = reserved.await.unwrap().map_or(0, |it| it.bytes());
        assert!(expected.contains(&bytes), "{bytes} is not in {expected:?}");
    }
    server.stop().await;
}
