//! Compacts as the Kubernetes API server does: once in each interval, up to the revision that was
//! current one interval earlier, and without waiting for the removal of the rows.

use crate::large_cluster::overload;
use crate::load;
use crate::requests::put;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::Cluster;
use sternpost_conformance::target::Kind;
use sternpost_proto::etcdserverpb as pb;
use tonic::Code;

/// A revision to compact to. One spare revision for each member follows it, which
/// [`Mark::complete`] uses up. These revisions create keys, so their compaction removes nothing.
#[derive(Clone, Copy)]
pub struct Mark {
    /// The revision.
    pub revision: i64,
}

impl Mark {
    /// Marks the end of the history. No other client may be writing.
    pub async fn set(cluster: &Cluster) -> Self {
        let mut client = cluster.client(cluster.wait_leader().await);
        let revision = load::revision(&mut client).await + 1;
        for nth in 0..=cluster.size() {
            let fresh = put(format!("/marks/{revision}/{nth}"), "");
            client.kv.put(fresh).await.expect("an idle cluster writes");
        }
        Self { revision }
    }

    /// After a compaction to this mark, makes each member do the work that it has put off.
    ///
    /// Sternpost rests for seconds between two rewrites of its files, and a cost that ends when the
    /// members are idle would miss the last rewrite. A physical compaction ends the rest, but only on
    /// the member that receives it. etcd puts nothing off, and these calls would charge it for
    /// further scans of all keys.
    pub async fn complete(self, cluster: &Cluster) {
        if cluster.kind() == Kind::Etcd {
            return;
        }
        for nth in 0..cluster.size() {
            let request = pb::CompactionRequest {
                revision: self.revision + 1 + nth as i64,
                physical: true,
            };
            let compacted = cluster.client(nth).kv.compact(request).await;
            compacted.expect("it compacts");
        }
    }
}

/// Compacts at the end of each interval, until the future is dropped.
pub async fn repeat(kind: Kind, mut client: Client, interval: Duration) {
    loop {
        let revision = load::revision(&mut client).await;
        tokio::time::sleep(interval).await;
        request(kind, &client, revision).await;
    }
}

/// Requests one compaction.
pub async fn request(kind: Kind, client: &Client, revision: i64) {
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    let mut attempts = 0;
    let compacted = overload::retry(kind, || {
        attempts += 1;
        let mut kv = client.kv.clone();
        async move { kv.compact(request).await }
    });
    // An attempt that timed out may have taken effect. The revision is then compacted already.
    if let Err(status) = compacted.await {
        assert!(
            attempts > 1 && status.code() == Code::OutOfRange,
            "{status}"
        );
    }
}
