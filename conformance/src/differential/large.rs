//! Revisions larger than a gRPC message. This is the only case in which the boundaries of watch
//! responses are specified, so they are compared.

use crate::client::Client;
use bytes::Bytes;
use sternpost_proto::etcdserverpb as pb;
use tokio_stream::StreamExt;
use tonic::{Status, Streaming};

use pb::watch_request::RequestUnion;

/// Range of the keys in a large revision. No other operation writes there.
const KEYS: (&[u8], &[u8]) = (b"large/", b"large0");

/// Puts `keys` values of `bytes` each and deletes them in one revision. Returns two kinds of
/// responses of a watcher with `prev_kv`: first the `created` response, then the responses for the
/// delete.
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
        // Waits for each event, so that the watcher never lags: a lagging watcher takes another
        // code path.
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
