//! Writes data to a cluster at the maximum rate.

use super::content::{self, Content};
use crate::client::Client;
use crate::cluster::Cluster;
use std::sync::Arc;
use sternpost_proto::etcdserverpb as pb;

/// Size of each value in bytes.
pub const VALUE: usize = 1024;
/// Number of concurrent writes.
const LOADERS: u64 = 64;

/// A function that builds a put request from the put's sequence number.
pub type Make = Arc<dyn Fn(u64) -> pb::PutRequest + Send + Sync>;

/// Sends `count` puts to `keys` different keys at the maximum rate.
///
/// # Panics
/// When a put fails.
pub async fn fill(cluster: &Cluster, leader: usize, count: u64, keys: u64) {
    let make = writes(keys);
    let mut loaders = Vec::new();
    for first in 0..LOADERS {
        // Connects with retries, because a connection can take a second on a busy machine.
        let mut client =
            Client::connect_with(cluster.endpoint(leader), cluster.credentials()).await;
        let make = Arc::clone(&make);
        loaders.push(tokio::spawn(async move {
            let mut number = first;
            while number < count {
                let put = client.kv.put(make(number)).await;
                put.expect("there is a quorum");
                number += LOADERS;
            }
        }));
    }
    for loader in loaders {
        loader.await.expect("a loader never panics");
    }
}

/// Returns a generator of puts that write random values to `keys` different keys.
#[must_use]
pub fn writes(keys: u64) -> Make {
    let content = Content {
        kind: content::Kind::Random,
        bytes: VALUE,
        seed: 1,
    };
    Arc::new(move |number| pb::PutRequest {
        key: content.key(number % keys).into(),
        value: content.value(number).into(),
        ..Default::default()
    })
}
