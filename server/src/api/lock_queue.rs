//! The queue behind a lock or an election.
//!
//! Each waiting client creates a key with the lock's name as its prefix, attached to its lease. The
//! client with the oldest key holds the lock or leads the election. Example for the lock `jobs`,
//! requested with the leases `1a` and `2b`:
//!
//! | key | created at | client |
//! |---|---|---|
//! | `jobs/1a` | revision 7 | holds the lock |
//! | `jobs/2b` | revision 9 | waits until `jobs/1a` is deleted |
//!
//! The keys have the same format as in etcd's client library (`concurrency`), so clients that use
//! the library and clients that use this service share one queue.

use super::in_process_client::InProcessClient;
use bytes::{BufMut as _, Bytes, BytesMut};
use sternpost_proto::{
    etcdserverpb::{
        self as pb,
        compare::{CompareResult, CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request,
        response_op::Response,
    },
    mvccpb,
};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Separates the name from the lease ID.
const SLASH: u8 = b'/';

/// The keys of a queue: all keys that start with its name and a slash.
#[derive(Clone)]
pub struct Queue {
    prefix: Bytes,
}

impl Queue {
    /// The queue with this name.
    pub fn new(name: &[u8]) -> Self {
        let mut prefix = BytesMut::with_capacity(name.len() + 1);
        prefix.put_slice(name);
        prefix.put_u8(SLASH);
        Self {
            prefix: prefix.freeze(),
        }
    }

    /// The start of the queue's key range.
    pub fn begin(&self) -> Bytes {
        self.prefix.clone()
    }

    /// The exclusive end of the queue's key range.
    pub fn end(&self) -> Bytes {
        let mut end = BytesMut::from(self.prefix.as_ref());
        let last = end.len() - 1;
        end[last] = SLASH + 1;
        end.freeze()
    }

    /// The key for a lease. The ID is formatted like Go's `%x`, which writes a minus sign before
    /// the digits.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let digits = format!("{sign}{:x}", lease.unsigned_abs());
        [self.prefix.as_ref(), digits.as_bytes()].concat().into()
    }

    /// A request for the oldest key.
    pub fn oldest(&self) -> pb::RangeRequest {
        self.by_age(SortOrder::Ascend)
    }

    fn by_age(&self, order: SortOrder) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.begin(),
            range_end: self.end(),
            limit: 1,
            sort_order: order.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        }
    }
}

/// A key in a queue. If the key is deleted and created again, it has a new creation revision and
/// counts as a different entry.
#[derive(Clone)]
pub struct QueueEntry {
    caller: InProcessClient,
    queue: Queue,
    /// The key.
    pub key: Bytes,
    /// The revision at which the key was created.
    pub revision: i64,
}

/// The result of entering a queue.
pub struct EnterResult {
    /// The caller's entry.
    pub entry: QueueEntry,
    /// Removes the entry when dropped, unless the caller gets the lock or wins the election.
    pub waiting: LeaveOnDrop,
    /// Whether no other entry is older.
    pub is_first: bool,
    /// The response header of the transaction that created or found the entry.
    pub header: Option<pb::ResponseHeader>,
    /// The caller's entry from an earlier request, if there was one.
    pub existing: Option<mvccpb::KeyValue>,
}

impl QueueEntry {
    /// Adds an entry at the end of the queue, or finds the existing entry of this lease.
    pub async fn enter(
        caller: &InProcessClient,
        queue: &Queue,
        lease: i64,
        value: Bytes,
    ) -> Result<EnterResult, Status> {
        let gone = CancellationToken::new();
        let _present = gone.clone().drop_guard();
        let put = Self::put(caller.clone(), gone, queue.clone(), lease, value);
        // A separate task completes a proposed transaction. Otherwise a caller that disconnects
        // midway would leave its key in the queue.
        let entered = tokio::spawn(put).await;
        entered.map_err(|error| Status::internal(error.to_string()))?
    }

    async fn put(
        caller: InProcessClient,
        gone: CancellationToken,
        queue: Queue,
        lease: i64,
        value: Bytes,
    ) -> Result<EnterResult, Status> {
        let key = queue.key(lease);
        let put = pb::PutRequest {
            key: key.clone(),
            value,
            lease,
            ..Default::default()
        };
        let oldest = || operation(Request::RequestRange(queue.oldest()));
        let request = pb::TxnRequest {
            compare: vec![created_at(key.clone(), 0)],
            success: vec![operation(Request::RequestPut(put)), oldest()],
            failure: vec![operation(Request::RequestRange(point(&key))), oldest()],
        };
        let answer = caller.txn_unless(gone.cancelled(), request).await?;
        let mut existing = answer.responses.into_iter().map(first_of);
        let (own, oldest) = (existing.next().flatten(), existing.next().flatten());
        let now = answer.header.map_or(0, |header| header.revision);
        let revision = own.as_ref().map_or(now, |own| own.create_revision);
        let is_first = oldest.is_none_or(|oldest| oldest.create_revision == revision);
        let entry = Self {
            caller,
            queue,
            key,
            revision,
        };
        // If the caller is already first in the queue because of an earlier request, cancelling the
        // current request must not remove the entry.
        let was_first = own.is_some() && is_first;
        Ok(EnterResult {
            waiting: LeaveOnDrop((!was_first).then(|| entry.clone())),
            is_first,
            entry,
            header: answer.header,
            existing: own,
        })
    }

    /// Waits until this is the oldest entry. Returns the header of the last read, or `None` if
    /// the key is gone.
    pub async fn wait_until_first(&self) -> Result<Option<pb::ResponseHeader>, Status> {
        loop {
            let before = pb::RangeRequest {
                max_create_revision: self.revision - 1,
                ..self.queue.by_age(SortOrder::Descend)
            };
            let (header, next) = self.caller.first(before).await?;
            let Some(next) = next else { break };
            self.wait_deleted(next.key, header.revision).await?;
        }
        let (header, own) = self.caller.first(point(&self.key)).await?;
        let exists = own.is_some_and(|own| own.create_revision == self.revision);
        Ok(exists.then_some(header))
    }

    /// Waits until a key is deleted. Also returns if a compaction may have removed the delete event
    /// before the watch could deliver it.
    async fn wait_deleted(&self, key: Bytes, seen_at: i64) -> Result<(), Status> {
        // Copy the key. It is a slice of a response, and would otherwise keep the whole response in
        // memory during the wait.
        let key = Bytes::copy_from_slice(&key);
        let mut changes = self.caller.watch(key, Bytes::new(), seen_at);
        while let Some(response) = changes.next().await? {
            if response.events.iter().any(is_delete) {
                break;
            }
        }
        Ok(())
    }

    /// Removes the entry from the queue.
    pub async fn leave(&self) -> Result<Option<pb::ResponseHeader>, Status> {
        leave(&self.caller, self.key.clone(), self.revision).await
    }
}

/// Deletes a key if it is still the one that was created at `revision`.
pub async fn leave(
    caller: &InProcessClient,
    key: Bytes,
    revision: i64,
) -> Result<Option<pb::ResponseHeader>, Status> {
    let delete = pb::DeleteRangeRequest {
        key: key.clone(),
        ..Default::default()
    };
    let request = pb::TxnRequest {
        compare: vec![created_at(key, revision)],
        success: vec![operation(Request::RequestDeleteRange(delete))],
        failure: Vec::new(),
    };
    Ok(caller.txn(request).await?.header)
}

/// Guard of a waiting caller: removes the entry if dropped before [`LeaveOnDrop::disarm`].
pub struct LeaveOnDrop(Option<QueueEntry>);

impl LeaveOnDrop {
    /// Keeps the entry: the caller holds the lock or has won the election.
    pub fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        // The client adopts the key on another member, and a late deletion would take its lock away.
        self.0.take_if(|entry| entry.caller.is_shed());
        // If there is no Tokio runtime, the process is exiting. The key then remains until its
        // lease expires.
        if let (Some(mut entry), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            // Other clients wait for this key to go, and its creation has paid already.
            entry.caller.has_rates = false;
            runtime.spawn(async move {
                if let Err(error) = entry.leave().await {
                    tracing::debug!(%error, "lock queue: cannot delete the key of a waiting client; it remains until its lease expires");
                }
            });
        }
    }
}

/// A comparison that is true if the key was created at `revision`. With revision 0, it is true if
/// the key doesn't exist.
pub fn created_at(key: Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key,
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

/// Wraps a request as an operation of a transaction.
pub fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

/// Whether an event is a deletion.
pub fn is_delete(event: &mvccpb::Event) -> bool {
    event.r#type() == mvccpb::event::EventType::Delete
}

fn point(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.clone(),
        ..Default::default()
    }
}

/// The first key in the response of an operation.
fn first_of(answer: pb::ResponseOp) -> Option<mvccpb::KeyValue> {
    match answer.response {
        Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_the_etcd_client_format() {
        let queue = Queue::new(b"jobs");
        assert_eq!(queue.begin(), "jobs/");
        assert_eq!(queue.end(), "jobs0");
        assert_eq!(queue.key(0x694d_81ab), "jobs/694d81ab");
        assert_eq!(queue.key(-255), "jobs/-ff");
        assert_eq!(queue.key(i64::MIN), "jobs/-8000000000000000");
    }
}
