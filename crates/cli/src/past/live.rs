//! The history that a running cluster still has. Uses only etcd's API.

use super::{Change, Keys};
use crate::remote::{Endpoint, Feed, KeyError, RemoteCluster};
use sternpost_proto::etcdserverpb::{
    self as pb, request_op::Request, watch_create_request::FilterType,
};

/// A member of a running cluster.
pub struct Live<'a> {
    /// Its client.
    pub endpoint: Endpoint<'a>,
}

/// The changes of some keys, in the order of their revisions.
pub struct Changes(Feed);

impl<'a> Live<'a> {
    /// Connects to the first endpoint that serves.
    pub async fn connect(cluster: &'a RemoteCluster) -> anyhow::Result<Self> {
        let endpoint = cluster.endpoints().first_serving().await?;
        endpoint.check_progress_is_exact().await?;
        Ok(Self { endpoint })
    }

    /// Checks that the user can read the keys at a revision, or now if it is 0. The header has the
    /// current revision.
    pub async fn probe(&self, keys: &Keys, revision: i64) -> Result<pb::ResponseHeader, KeyError> {
        let (key, range_end) = keys.bounds();
        let count = |range_end: Vec<u8>| pb::RequestOp {
            request: Some(Request::RequestRange(pb::RangeRequest {
                key: key.clone().into(),
                range_end: range_end.into(),
                revision,
                count_only: true,
                ..Default::default()
            })),
        };
        // The server checks the permissions of both branches, but reads only the single key.
        let txn = pb::TxnRequest {
            compare: Vec::new(),
            success: vec![count(Vec::new())],
            failure: vec![count(range_end)],
        };
        Ok(self.endpoint.txn(txn).await?.header.unwrap_or_default())
    }

    /// The revision of the last compaction, or 0. Only a watch is told that.
    pub async fn compact_revision(&self, keys: &Keys) -> anyhow::Result<i64> {
        // Without a compaction, the watch might search the whole history.
        if self.probe(keys, 1).await.is_ok() {
            return Ok(0);
        }
        let mut changes = self.changes(keys, 1).await?;
        let Err(error) = changes.read_to(1, |_| Ok(())).await else {
            return Ok(0);
        };
        match error.downcast_ref() {
            Some(KeyError::Compacted(Some(revision))) => Ok(*revision),
            _ => Err(error),
        }
    }

    /// All changes from a revision on.
    pub async fn changes(&self, keys: &Keys, from: i64) -> Result<Changes, KeyError> {
        self.open(watch(keys, from)).await
    }

    /// All changes from a revision on, with the states before them.
    pub async fn differences(&self, keys: &Keys, from: i64) -> Result<Changes, KeyError> {
        // At the compacted revision itself, a watch starts but lacks the earlier states.
        self.probe(keys, from - 1).await?;
        let request = pb::WatchCreateRequest {
            prev_kv: true,
            ..watch(keys, from)
        };
        self.open(request).await
    }

    /// The deletions from a revision on.
    pub async fn deletions(&self, keys: &Keys, from: i64) -> Result<Changes, KeyError> {
        // Some versions of etcd drop the deletions of the compacted revision itself.
        self.probe(keys, from - 1).await?;
        let request = pb::WatchCreateRequest {
            filters: vec![FilterType::Noput.into()],
            ..watch(keys, from)
        };
        self.open(request).await
    }

    async fn open(&self, request: pb::WatchCreateRequest) -> Result<Changes, KeyError> {
        self.endpoint.feed(request).await.map(Changes)
    }
}

impl Changes {
    /// Visits all changes up to the revision `last`, and possibly later ones.
    pub async fn read_to(
        &mut self,
        last: i64,
        mut visit: impl FnMut(Change) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.0.read_to(last, |it| visit(Change::of(it))).await
    }
}

fn watch(keys: &Keys, start_revision: i64) -> pb::WatchCreateRequest {
    let (key, range_end) = keys.bounds();
    pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision,
        ..Default::default()
    }
}
