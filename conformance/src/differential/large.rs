//! Tests revisions whose events together exceed the size limit of a gRPC message. etcd specifies
//! how the events of such a revision are split into watch responses, so the run compares that
//! split. For all other revisions, the split is unspecified and is not compared.

use crate::client::Client;
use bytes::Bytes;
use sternpost_proto::etcdserverpb as pb;
use tokio_stream::StreamExt;
use tonic::{Status, Streaming};

use pb::watch_request::RequestUnion;

/// Range of the keys in a large revision. No other operation writes there.
const KEYS: (&[u8], &[u8]) = (b"large/", b"large0");

/// Puts `keys` values of `bytes` bytes each, then deletes them all in one revision. A watcher with
/// `prev_kv` observes these keys. Returns the watcher's `created` response, followed by its
/// responses for the delete.
///
/// # Errors
/// When the server rejects a request.
pub async fn revision(
    client: &mut Client,
    keys: usize,
    bytes: usize,
    fragment: bool,
) -> Result<Vec<pb::WatchResponse>, Status> {
    let mut responses = open(client, fragment).await?;
    let mut seen = vec![next(&mut responses).await?];
    let value = Bytes::from(vec![b'L'; bytes]);
    for number in 0..keys {
        let put = pb::PutRequest {
            key: Bytes::from(format!("large/{number:03}")),
            value: value.clone(),
            ..Default::default()
        };
        client.kv.put(put).await?;
        // Wait for each event, so that the watcher never lags. The server handles a lagging watcher
        // in a different code path.
        next(&mut responses).await?;
    }
    let delete = pb::DeleteRangeRequest {
        key: Bytes::from_static(KEYS.0),
        range_end: Bytes::from_static(KEYS.1),
        prev_kv: false,
    };
    client.kv.delete_range(delete).await?;
    loop {
        let response = next(&mut responses).await?;
        let continues = response.fragment;
        seen.push(response);
        if !continues {
            return Ok(seen);
        }
    }
}

async fn open(client: &mut Client, fragment: bool) -> Result<Streaming<pb::WatchResponse>, Status> {
    let create = pb::WatchCreateRequest {
        key: Bytes::from_static(KEYS.0),
        range_end: Bytes::from_static(KEYS.1),
        prev_kv: true,
        fragment,
        ..Default::default()
    };
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    Ok(client.watch.watch(requests).await?.into_inner())
}

async fn next(responses: &mut Streaming<pb::WatchResponse>) -> Result<pb::WatchResponse, Status> {
    let response = responses.message().await?;
    response.ok_or_else(|| Status::unavailable("the watch stream ended"))
}
