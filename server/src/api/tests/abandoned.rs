//! Tests writes whose clients leave after the proposal. Such a write still takes memory until it is
//! applied, so clients that cancel must not make room for more.

use super::{memory::txn, *};
use crate::{
    admission::CALL_COST,
    api::long_txn::SHORT_BYTES_MAX,
    memory::{CALL_BYTES, Use},
};
use parking_lot::{Condvar, Mutex};
use sternpost_proto::etcdserverpb::request_op::Request;

/// While it is closed, the member finishes no entry.
#[derive(Default)]
pub(super) struct ApplyGate {
    is_closed: Mutex<bool>,
    changed: Condvar,
}

impl ApplyGate {
    pub(super) fn pass(&self) {
        let mut is_closed = self.is_closed.lock();
        self.changed
            .wait_while_for(&mut is_closed, |it| *it, TIMEOUT);
    }

    fn set_closed(&self, is_closed: bool) {
        *self.is_closed.lock() = is_closed;
        self.changed.notify_all();
    }
}

/// What a member counts for its writes.
#[derive(Debug, Default, PartialEq)]
struct Counted {
    slot_weight: u64,
    connection_bytes: usize,
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let reached = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.expect(what);
}

/// Cancels a call once it is proposed, and returns what stays counted until it is applied.
async fn abandon<T>(call: impl AsyncFnOnce(Port) -> Result<T, Status>) -> Counted {
    let server = TestServer::start().await;
    let port = Port::new(&server.services, &server.stopping);
    let counted = || Counted {
        slot_weight: server.services.writes.weight_in_flight(),
        connection_bytes: port.1.account.bytes(Use::Request),
    };
    server.apply_gate.set_closed(true);
    // A write with a slot is proposed without another wait.
    tokio::select! {
        answer = call(port.clone()) => panic!("answered early: {:?}", answer.err()),
        () = until("a slot is taken", || counted().slot_weight > 0) => {}
    }
    let kept = counted();
    server.apply_gate.set_closed(false);
    until("all is released", || counted() == Counted::default()).await;
    server.stop().await;
    kept
}

#[tokio::test]
async fn every_kind_of_write_keeps_its_slot() {
    let put = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    let txn = txn([Request::RequestPut(put.clone())]);
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    let kept = [
        abandon(async |port| KvClient::new(port).put(put).await).await,
        abandon(async |port| KvClient::new(port).delete_range(delete).await).await,
        abandon(async |port| KvClient::new(port).txn(txn).await).await,
        abandon(async |port| LeaseClient::new(port).lease_grant(grant).await).await,
    ];
    assert!(
        kept.iter().all(|it| it.slot_weight >= CALL_COST),
        "{kept:?}"
    );
}

#[tokio::test]
async fn a_transaction_keeps_the_memory_of_its_decoded_operations() {
    let inner = Request::RequestTxn(txn(vec![Request::RequestTxn(txn([])); 60]));
    // The second one is decoded on the pool.
    for (width, expected) in [
        (1, CALL_BYTES..SHORT_BYTES_MAX),
        (60, SHORT_BYTES_MAX..usize::MAX),
    ] {
        let request = txn(vec![inner.clone(); width]);
        let kept = abandon(async |port| KvClient::new(port).txn(request).await).await;
        assert!(expected.contains(&kept.connection_bytes), "{kept:?}");
        assert!(kept.slot_weight >= CALL_COST, "{kept:?}");
    }
}
