//! Keeps sending puts of unique keys to every IP address that a pod can be given, and checks that
//! acknowledged keys survive.

use super::stateful_set::{LIMIT, StatefulSet};
use crate::cluster::steady::SteadyLoad;
use crate::{client::Client, tls::credentials::Credentials, wait};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tokio::runtime::Runtime;

/// The interval between two puts to each address.
const PUT_EVERY: Duration = Duration::from_millis(100);

/// A running load of puts, and the record of which puts were acknowledged. Dropping it ends the
/// load.
pub struct Ledger {
    load: SteadyLoad,
    runtime: Runtime,
}

impl Ledger {
    /// Starts to write.
    pub fn start(set: &StatefulSet) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime starts");
        let (mut load, _inside) = (SteadyLoad::new("ledger", 0), runtime.enter());
        for address in set.addresses() {
            load.add(client(&address), PUT_EVERY);
        }
        Self { load, runtime }
    }

    /// The number of acknowledged puts.
    pub fn count(&self) -> usize {
        self.load.acked()
    }

    /// Waits for the rollout and for more writes. Then checks that the pods are the voters of one
    /// cluster, and that each pod has every acknowledged write, at the revision that the write's
    /// response reported. Returns the members.
    pub fn check(&self, set: &mut StatefulSet) -> Vec<pb::Member> {
        set.roll_out();
        let before = self.count();
        set.until("writes succeed", |_| self.count() > before + 5);
        let acks = self.load.acks();
        let (mut ids, mut members) = (BTreeSet::new(), Vec::new());
        for ordinal in 0..set.replicas() {
            let address = set.address(ordinal);
            let reading = wait::until_async("a pod answers", LIMIT, || read(&address));
            let (range, list) = self.runtime.block_on(reading);
            let own = range.header.expect("responses have a header");
            let found: BTreeMap<&[u8], i64> = range
                .kvs
                .iter()
                .map(|kv| (&kv.key[..], kv.mod_revision))
                .collect();
            for (key, ack) in &acks {
                assert_eq!(ack.cluster_id, own.cluster_id, "two clusters");
                assert_eq!(
                    found.get(key.as_bytes()),
                    Some(&ack.revision),
                    "{key} on pod {ordinal}"
                );
            }
            ids.insert((own.member_id, false));
            members = list.members;
        }
        assert_eq!(
            ids,
            members.iter().map(|it| (it.id, it.is_learner)).collect(),
            "{members:?}"
        );
        members
    }
}

fn client(address: &str) -> Client {
    Client::lazy(&format!("{address}:2379"), &Credentials::default())
}

async fn read(address: &str) -> Option<(pb::RangeResponse, pb::MemberListResponse)> {
    let mut client = client(address);
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    let range = client.kv.range(all).await.ok()?;
    let list = client
        .cluster
        .member_list(pb::MemberListRequest { linearizable: true });
    Some((range.into_inner(), list.await.ok()?.into_inner()))
}
