//! Work on few keys with many versions, such as heartbeats and locks. It suits etcd, whose index is
//! in memory, and is the hardest for a log-structured store.

use crate::budget::{Check, Limit};
use crate::cost::Cost;
use crate::load;
use crate::options::Options;
use crate::report::Section;
use crate::requests::{WatchStream, get, is_at, list, operations, put};
use bytes::Bytes;
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb::{
    self as pb,
    range_request::{SortOrder, SortTarget},
    request_op::Request,
};

const KEYS: usize = 100;
const VERSIONS: u64 = 200_000;
const CONTENT: Content = Content {
    kind: Values::Json,
    bytes: 1200,
    seed: 1,
};
const CONTENDERS: usize = 200;
const CPU_GOAL: f64 = 0.6;

#[derive(Clone, Copy)]
enum Work {
    Gets,
    /// Lists at this many different old revisions.
    OldLists(usize),
    QuietWatch,
    Hash,
    Compact,
    Mutex,
}

const WORKS: [(Work, &str); 7] = [
    (
        Work::Gets,
        "Transactions that get 100 keys with 2,000 versions each",
    ),
    (Work::OldLists(1), "Lists of these keys at one old revision"),
    (
        Work::OldLists(1000),
        "Lists of these keys at random old revisions",
    ),
    (
        Work::QuietWatch,
        "Watches on an unchanged key, starting at revision 1",
    ),
    (Work::Hash, "HashKV"),
    (Work::Compact, "Compaction"),
    (Work::Mutex, "200 clients contend for a mutex"),
];

/// Measures the servers in turn.
pub async fn section(options: &Options) -> Section {
    let versions = options.keys.unwrap_or(VERSIONS);
    let etcd = measure(Kind::Etcd, versions).await;
    let ours = measure(Kind::Sternpost, versions).await;
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for (((_, what), theirs), own) in WORKS.into_iter().zip(etcd).zip(ours) {
        rows.push(own.row(theirs, "hot-keys", what));
        let (name, goal) = (format!("hot-keys: {what}: CPU"), Limit::AtMost(CPU_GOAL));
        checks.push(Check::ratio(&name, own.cpu_secs, theirs.cpu_secs, goal));
    }
    Section::of_rows("Keys with many versions".to_owned(), rows, checks)
}

async fn measure(kind: Kind, versions: u64) -> Vec<Cost> {
    let target = Plan::new(kind).flag(load::QUOTA_FLAG).start();
    let client = target.client().await;
    let write = async |request| drop(client.kv.clone().put(request).await.expect("it writes"));
    let heartbeat = |nth| write(put(key(nth), CONTENT.value(nth as u64)));
    let fill = async {
        load::each(versions as usize, 2 * KEYS, heartbeat).await;
        write(put("/quiet", "")).await;
    };
    Cost::of(&target, fill).await;
    let mut costs = Vec::new();
    for (work, what) in WORKS {
        let cost = Cost::of(&target, run(&client, work, versions.cast_signed())).await;
        println!("hot-keys {}: {what}: {cost:.2?}", kind.name());
        costs.push(cost);
    }
    costs
}

fn key(nth: usize) -> String {
    format!("/registry/leases/kube-node-lease/node-{:03}", nth % KEYS)
}

async fn run(client: &Client, work: Work, versions: i64) {
    let gets = async |_| {
        let gets = pb::TxnRequest {
            success: operations((0..KEYS).map(|nth| Request::RequestRange(get(key(nth))))),
            ..Default::default()
        };
        client.kv.clone().txn(gets).await.expect("it is answered");
    };
    let old_list = async |nth: usize| {
        let revision = versions / 2 + nth as i64 * 7919 % (versions / 2);
        let request = pb::RangeRequest {
            revision,
            ..list("/registry/leases/")
        };
        assert_eq!(range(client, request).await.kvs.len(), KEYS);
    };
    let watch = async |_| {
        let quiet = pb::RangeRequest {
            revision: 1,
            ..get("/quiet")
        };
        let mut stream = WatchStream::open(client, quiet).await;
        assert_eq!(stream.next().await.events.len(), 1);
    };
    let hash = async |nth: usize| {
        let request = pb::HashKvRequest {
            revision: versions - nth as i64,
        };
        let hashed = client.maintenance.clone().hash_kv(request).await;
        hashed.expect("it is answered");
    };
    match work {
        Work::Gets => load::each(2000, 4, gets).await,
        Work::OldLists(revisions) => load::each(3000, 4, |nth| old_list(nth % revisions)).await,
        Work::QuietWatch => load::each(4, 1, watch).await,
        Work::Hash => load::each(4, 1, hash).await,
        Work::Compact => {
            let request = pb::CompactionRequest {
                revision: versions,
                physical: true,
            };
            client
                .kv
                .clone()
                .compact(request)
                .await
                .expect("it compacts");
        }
        Work::Mutex => {
            let contend = |nth| load::each(10, 1, move |_| lock_and_unlock(client, nth));
            load::each(CONTENDERS, CONTENDERS, contend).await;
        }
    }
}

async fn range(client: &Client, request: pb::RangeRequest) -> pb::RangeResponse {
    let answer = client.kv.clone().range(request).await;
    answer.expect("it is answered").into_inner()
}

/// The requests of the Go client's `concurrency.Mutex`, without its lease.
async fn lock_and_unlock(client: &Client, contender: usize) {
    let key = Bytes::from(format!("/lock/{contender:016x}"));
    let by_age = |order: SortOrder, max_create_revision| pb::RangeRequest {
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        max_create_revision,
        ..list("/lock/")
    };
    let enter = pb::TxnRequest {
        compare: vec![is_at(key.clone(), 0)],
        success: operations([
            Request::RequestPut(put(key.clone(), "")),
            Request::RequestRange(by_age(SortOrder::Ascend, 0)),
        ]),
        failure: Vec::new(),
    };
    let entered = client.kv.clone().txn(enter).await.expect("it is answered");
    let own = entered
        .into_inner()
        .header
        .expect("it has a header")
        .revision;
    loop {
        let before = range(client, by_age(SortOrder::Descend, own - 1)).await;
        let (Some(holder), Some(header)) = (before.kvs.first(), before.header) else {
            break;
        };
        let deletion = pb::RangeRequest {
            revision: header.revision + 1,
            ..get(holder.key.clone())
        };
        WatchStream::open(client, deletion).await.next().await;
    }
    assert_eq!(range(client, get(key.clone())).await.count, 1);
    let unlock = pb::DeleteRangeRequest {
        key,
        ..Default::default()
    };
    client
        .kv
        .clone()
        .delete_range(unlock)
        .await
        .expect("it is answered");
}
