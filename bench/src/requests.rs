//! The requests that several sections send.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use sternpost_conformance::client::Client;
use sternpost_proto::etcdserverpb::{
    self as pb,
    compare::{CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
    watch_request::RequestUnion,
};
use tonic::{Status, Streaming};

/// A put without a lease.
pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    }
}

/// A linearizable get.
pub fn get(key: impl Into<Bytes>) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.into(),
        ..Default::default()
    }
}

/// A list of all keys below a prefix that ends with a slash.
pub fn list(prefix: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        ..get(prefix.to_owned())
    }
}

/// Wraps the operations of a transaction.
pub fn operations(all: impl IntoIterator<Item = Request>) -> Vec<pb::RequestOp> {
    let wrap = |request| pb::RequestOp {
        request: Some(request),
    };
    all.into_iter().map(wrap).collect()
}

/// Whether a key was last written at `revision`; with 0, whether it is missing.
pub fn is_at(key: Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        key,
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    }
}

/// Kubernetes' conditional write: applies `write` if its key was last written at `revision`. Returns
/// whether it did, and sets `revision` to the key's current one.
pub async fn update(
    client: &mut Client,
    write: pb::PutRequest,
    revision: &mut i64,
) -> Result<bool, Status> {
    let key = write.key.clone();
    write_if_at(client, key, Request::RequestPut(write), revision).await
}

async fn write_if_at(
    client: &mut Client,
    key: Bytes,
    write: Request,
    revision: &mut i64,
) -> Result<bool, Status> {
    let request = pb::TxnRequest {
        compare: vec![is_at(key.clone(), *revision)],
        failure: operations([Request::RequestRange(get(key))]),
        success: operations([write]),
    };
    let answer = client.kv.txn(request).await?.into_inner();
    *revision = match &answer.responses[0].response {
        Some(Response::ResponseRange(found)) => found.kvs.first().map_or(0, |kv| kv.mod_revision),
        _ => answer.header.expect("it has a header").revision,
    };
    Ok(answer.succeeded)
}

/// The last known revision of each key, as in the API server's cache. Its conditional writes are
/// repeated after a conflict.
#[derive(Default)]
pub struct KnownRevisions(Mutex<HashMap<Bytes, i64>>);

impl KnownRevisions {
    /// Creates or updates a key.
    pub async fn update(&self, client: &mut Client, write: pb::PutRequest) -> Result<(), Status> {
        let mut revision = self.lock().get(&write.key).copied().unwrap_or(0);
        while !update(client, write.clone(), &mut revision).await? {}
        self.lock().insert(write.key, revision);
        Ok(())
    }

    /// Deletes a key.
    pub async fn delete(&self, client: &mut Client, key: Bytes) -> Result<(), Status> {
        let mut revision = self.lock().remove(&key).unwrap_or(0);
        let delete = Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: key.clone(),
            ..Default::default()
        });
        while !write_if_at(client, key.clone(), delete.clone(), &mut revision).await? {}
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Bytes, i64>> {
        self.0.lock().expect("no holder panics")
    }
}

/// An open watch stream.
pub struct WatchStream {
    responses: Streaming<pb::WatchResponse>,
}

impl WatchStream {
    /// Opens a stream with a first watch.
    pub async fn open(client: &Client, keys: pb::RangeRequest) -> Self {
        let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: keys.key,
            range_end: keys.range_end,
            start_revision: keys.revision,
            ..Default::default()
        });
        let request_union = Some(create);
        let sent = stream::iter([pb::WatchRequest { request_union }]).chain(stream::pending());
        let responses = client.watch.clone().watch(sent).await;
        let responses = responses.expect("the stream opens").into_inner();
        let mut stream = Self { responses };
        assert!(stream.next().await.created);
        stream
    }

    /// Waits for the next response.
    pub async fn next(&mut self) -> pb::WatchResponse {
        let response = self.responses.message().await;
        response.expect("the stream works").expect("it is open")
    }
}
