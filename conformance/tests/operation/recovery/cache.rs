//! A client that keeps a copy of all keys, as a Kubernetes informer does. It lists once, resumes its
//! watch after the last revision that it has seen, and lists again only after a compaction.

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use sternpost_conformance::{client::Client, tls::credentials::Credentials};
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use sternpost_proto::mvccpb::event::EventType;
use tokio::time::{sleep, timeout};

pub const REQUEST_LIMIT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub type Keys = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Default)]
pub struct Cache(Arc<Mutex<Keys>>);

impl Cache {
    pub fn keys(&self) -> Keys {
        self.0.lock().expect("no holder panics").clone()
    }

    /// Follows the members in turn, until the future is dropped.
    pub async fn run(self, endpoints: Vec<String>) {
        let mut seen = None;
        for endpoint in endpoints.iter().cycle() {
            let client = Client::lazy(endpoint, &Credentials::default());
            if seen.is_none()
                && let Some((keys, revision)) = list(client.clone()).await
            {
                *self.0.lock().expect("no holder panics") = keys;
                seen = Some(revision);
            }
            if let Some(revision) = seen {
                seen = self.watch(client, revision).await;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Applies events until the watch ends. Returns the last revision, unless that was compacted.
    async fn watch(&self, client: Client, mut seen: i64) -> Option<i64> {
        let Ok(Ok(mut responses)) = timeout(REQUEST_LIMIT, watch(client, seen + 1)).await else {
            return Some(seen);
        };
        while let Ok(Some(response)) = responses.message().await {
            if response.canceled {
                return (response.compact_revision == 0).then_some(seen);
            }
            let mut keys = self.0.lock().expect("no holder panics");
            for event in response.events {
                let (kind, kv) = (event.r#type(), event.kv.expect("events have a key"));
                seen = kv.mod_revision;
                match kind {
                    EventType::Put => keys.insert(kv.key, kv.value),
                    EventType::Delete => keys.remove(&kv.key),
                };
            }
        }
        Some(seen)
    }
}

/// The highest term that a client has seen of each cluster. Patroni refuses lower ones.
#[derive(Default)]
pub struct Terms(BTreeMap<u64, u64>);

impl Terms {
    pub fn has_seen_above(&self, header: &pb::ResponseHeader) -> bool {
        self.0.get(&header.cluster_id) > Some(&header.raft_term)
    }

    pub fn see(&mut self, header: &pb::ResponseHeader) {
        assert!(
            !self.has_seen_above(header),
            "{header:?} follows {:?}",
            self.0
        );
        self.0.insert(header.cluster_id, header.raft_term);
    }
}

pub type Responses = tonic::Streaming<pb::WatchResponse>;

/// Watches all keys.
pub async fn watch(mut client: Client, start_revision: i64) -> tonic::Result<Responses> {
    let create = pb::WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        start_revision,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = stream::iter([request]).chain(stream::pending());
    Ok(client.watch.watch(requests).await?.into_inner())
}

/// Reads all keys, and their revision.
pub async fn list(mut client: Client) -> Option<(Keys, i64)> {
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    let range = timeout(REQUEST_LIMIT, client.kv.range(all)).await;
    let range = range.ok()?.ok()?.into_inner();
    let keys = range.kvs.into_iter().map(|kv| (kv.key, kv.value));
    Some((keys.collect(), range.header?.revision))
}
