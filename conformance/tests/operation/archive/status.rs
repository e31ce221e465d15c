//! Reads a server's data and its backup metrics.

use super::LIMIT;
use std::collections::BTreeMap;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::Cluster;
use sternpost_conformance::metrics::samples;
use sternpost_conformance::target::Target;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

const ACTIVE: &str = "sternpost_backup_active";
const ARCHIVED: &str = "sternpost_backup_archived_revision";
const LAG: &str = "sternpost_backup_archive_lag_seconds";
const SAVED: &str = "sternpost_backup_last_success_timestamp_seconds";

/// The metrics of a member's backups.
#[derive(Clone, Debug)]
pub struct Status {
    /// The member's index in the cluster.
    pub nth: usize,
    /// Whether this member takes the cluster's backups.
    pub is_active: bool,
    /// The newest archived revision.
    pub archived: i64,
    /// The age of the oldest change that is not archived.
    pub lag_secs: i64,
    has_saved: bool,
}

impl Status {
    /// Reads the status of a single server.
    pub fn of(target: &Target) -> Self {
        Self::read(0, &target.get("/metrics").body)
    }

    fn read(nth: usize, page: &str) -> Self {
        let values = samples(page, &[ACTIVE, ARCHIVED, LAG, SAVED]);
        let value = |name| values.get(name).map_or(0, |value| *value as i64);
        Self {
            nth,
            is_active: value(ACTIVE) == 1,
            archived: value(ARCHIVED),
            lag_secs: value(LAG),
            has_saved: value(SAVED) > 0,
        }
    }

    /// Whether this member takes the backups and has archived everything.
    pub fn archives(&self) -> bool {
        self.is_active && self.has_saved && self.archived > 0 && self.lag_secs == 0
    }
}

/// The status of all running members.
pub fn cluster_status(cluster: &Cluster) -> Vec<Status> {
    let running = cluster.running().into_iter();
    let pages = running.filter_map(|nth| {
        let page = cluster.credentials().get(cluster.endpoint(nth), "/metrics");
        Some(Status::read(nth, &page.ok()?.body))
    });
    pages.collect()
}

/// Waits until a server has saved a full backup and archived a revision.
pub fn wait_archived(target: &Target, revision: i64) {
    wait::until("the revision is archived", LIMIT, || {
        let status = Status::of(target);
        (status.has_saved && status.archived >= revision).then_some(())
    });
}

/// The data of a server at a revision.
#[derive(Debug, PartialEq, Eq)]
pub struct State {
    /// The revision.
    pub revision: i64,
    /// All keys with their revisions.
    pub keys: BTreeMap<Vec<u8>, i64>,
    hash: u32,
}

/// Reads the state at a revision; 0 for the newest one.
pub async fn state(client: &mut Client, revision: i64) -> State {
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        ..Default::default()
    };
    let found = client.kv.range(all).await.expect("a list").into_inner();
    let hash = client.maintenance.hash_kv(pb::HashKvRequest { revision });
    let hash = hash.await.expect("a hash").into_inner();
    let keys = found.kvs.into_iter();
    State {
        revision: hash.hash_revision,
        keys: keys.map(|kv| (kv.key.to_vec(), kv.mod_revision)).collect(),
        hash: hash.hash,
    }
}

/// Deletes all keys with a prefix that ends with a slash.
pub async fn delete(client: &mut Client, prefix: &str) {
    let end = format!("{}0", prefix.trim_end_matches('/'));
    let request = pb::DeleteRangeRequest {
        key: prefix.to_owned().into(),
        range_end: end.into(),
        ..Default::default()
    };
    let deleted = client.kv.delete_range(request).await.expect("it deletes");
    assert!(deleted.into_inner().deleted > 0);
}
