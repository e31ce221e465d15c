//! The kinds of work on a data set. Each checks that its responses are complete.

use crate::load;
use bytes::Bytes;
use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use sternpost_conformance::client::Client;
use sternpost_conformance::work::content::{Content, Kind};
use sternpost_proto::etcdserverpb::{
    self as pb,
    range_request::{SortOrder, SortTarget},
};

/// Values repeat after this many bytes, which is more than any compression looks at. Generating each
/// value would take a core from the server.
const DISTINCT_BYTES: usize = 32 << 20;
const NAMESPACE_KEYS: u64 = 100;

/// A kind of work.
#[derive(Clone, Copy)]
pub enum Work {
    Load,
    Update,
    Get,
    Namespaces,
    /// Lists a third of the keys with this limit, as they were this many updates ago.
    Pages(i64, u64),
    KeysOnly,
    Queue,
    Compact,
    DeleteRange,
}

/// Each kind of work in the order of a run, with the goal for its CPU time relative to etcd's.
pub const WORKS: [(Work, &str, f64); 12] = [
    (Work::Load, "Load", 0.45),
    (Work::Update, "Update half of the keys", 0.45),
    (Work::Get, "Gets", 0.3),
    (Work::Namespaces, "Lists of 100 keys", 0.5),
    (Work::Pages(500, 0), "Pages of 500, newest revision", 0.3),
    (Work::Pages(10_000, 0), "Pages of 10,000", 0.6),
    (
        Work::Pages(500, 2000),
        "Pages of 500 at a revision that is 2,000 changes old",
        0.4,
    ),
    (
        Work::Pages(500, u64::MAX),
        "Pages of 500 at the revision before the updates",
        0.5,
    ),
    (Work::KeysOnly, "All keys without values", 0.7),
    (
        Work::Queue,
        "A queue: append a key, then read and delete the oldest",
        0.2,
    ),
    (Work::Compact, "Compaction", 0.5),
    (
        Work::DeleteRange,
        "Delete a third of the keys by range",
        1.0,
    ),
];

/// The objects of one server.
pub struct Objects {
    client: Client,
    keys: u64,
    /// Random orders of the objects: for the load, the updates, and the reads.
    orders: [Vec<u64>; 3],
    values: Vec<Bytes>,
}

impl Objects {
    /// Prepares the objects, but writes none.
    pub fn new(client: Client, keys: u64, kind: Kind, bytes: usize) -> Self {
        let content = Content {
            kind,
            bytes,
            seed: 1,
        };
        let orders = [1, 2, 3].map(|seed| {
            let mut order: Vec<_> = (0..keys).collect();
            order.shuffle(&mut StdRng::seed_from_u64(seed));
            order
        });
        let numbers = (0..keys).take(DISTINCT_BYTES / bytes);
        let values = numbers.map(|number| content.value(number).into()).collect();
        Self {
            client,
            keys,
            orders,
            values,
        }
    }

    /// Does the work. Reads are repeated `rounds` times.
    pub async fn run(&self, work: Work, rounds: usize) {
        let [load, update, read] = &self.orders;
        let random = |number: usize| read[number % read.len()];
        match work {
            Work::Load => self.put(load).await,
            Work::Update => self.put(&update[..update.len() / 2]).await,
            Work::Get => load::each(10_000 * rounds, 50, |n| self.get(random(n))).await,
            Work::Namespaces => load::each(400 * rounds, 4, |n| self.namespace(random(n))).await,
            Work::Pages(limit, age) => load::each(rounds, 1, |_| self.list(limit, age)).await,
            Work::KeysOnly => load::each(rounds, 1, |_| self.keys_only()).await,
            Work::Queue => load::each(10_000, 8, |n| self.pass_queue(n)).await,
            Work::Compact => self.compact().await,
            Work::DeleteRange => {
                assert_eq!(self.delete(key(0), key(self.keys / 3)).await, self.keys / 3)
            }
        }
    }

    async fn put(&self, objects: &[u64]) {
        let value = |number: usize| self.values[number % self.values.len()].clone();
        load::each(objects.len(), 100, |n| {
            self.put_one(key(objects[n]), value(n))
        })
        .await;
    }

    async fn get(&self, object: u64) {
        assert_eq!(
            self.range(span(key(object), Bytes::new())).await.kvs.len(),
            1
        );
    }

    async fn namespace(&self, object: u64) {
        let first = object - object % NAMESPACE_KEYS;
        let end = (first + NAMESPACE_KEYS).min(self.keys);
        let answer = self.range(span(key(first), key(end))).await;
        assert_eq!(answer.kvs.len() as u64, end - first);
    }

    async fn list(&self, limit: i64, age: u64) {
        let mut left = self.keys / 3;
        let mut request = pb::RangeRequest {
            limit,
            revision: (1 + self.keys + (self.keys / 2).saturating_sub(age)).cast_signed(),
            ..span(key(0), key(left))
        };
        while left > 0 {
            let page = self.range(request.clone()).await;
            assert_eq!(page.count, left.cast_signed());
            left -= page.kvs.len() as u64;
            let last = page.kvs.last().expect("keys are left");
            request.key = [last.key.as_ref(), &[0]].concat().into();
        }
    }

    async fn keys_only(&self) {
        let request = pb::RangeRequest {
            keys_only: true,
            ..span(key(0), key(self.keys))
        };
        assert_eq!(self.range(request).await.kvs.len() as u64, self.keys);
    }

    async fn pass_queue(&self, number: usize) {
        let key = Bytes::from(format!("/queue/{number:08}"));
        self.put_one(key.clone(), "x".into()).await;
        let first = pb::RangeRequest {
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..span("/queue/".into(), "/queue0".into())
        };
        assert_eq!(self.range(first).await.kvs.len(), 1);
        assert_eq!(self.delete(key, Bytes::new()).await, 1);
    }

    async fn compact(&self) {
        let mut client = self.client.clone();
        let request = pb::CompactionRequest {
            revision: load::revision(&mut client).await,
            physical: true,
        };
        client.kv.compact(request).await.expect("it is answered");
    }

    async fn put_one(&self, key: Bytes, value: Bytes) {
        let request = pb::PutRequest {
            key,
            value,
            ..Default::default()
        };
        let mut kv = self.client.kv.clone();
        kv.put(request).await.expect("it is answered");
    }

    async fn range(&self, request: pb::RangeRequest) -> pb::RangeResponse {
        let answer = self.client.kv.clone().range(request).await;
        answer.expect("it is answered").into_inner()
    }

    async fn delete(&self, key: Bytes, range_end: Bytes) -> u64 {
        let request = pb::DeleteRangeRequest {
            key,
            range_end,
            prev_kv: false,
        };
        let answer = self.client.kv.clone().delete_range(request).await;
        let deleted = answer.expect("it is answered").into_inner().deleted;
        deleted.cast_unsigned()
    }
}

fn key(object: u64) -> Bytes {
    let (namespace, name) = (object / NAMESPACE_KEYS, object % NAMESPACE_KEYS);
    format!("/registry/pods/team-{namespace:07}/pod-{name:02}").into()
}

fn span(key: Bytes, range_end: Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key,
        range_end,
        ..Default::default()
    }
}
