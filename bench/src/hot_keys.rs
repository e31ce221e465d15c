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
/// The transactions of [`Work::JointLists`], and their values.
const JOINT_WRITES: usize = 2000;
const JOINT_CONTENT: Content = Content {
    bytes: 600,
    ..CONTENT
};
const CONTENDERS: usize = 200;
const CPU_GOAL: f64 = 0.6;

#[derive(Clone, Copy)]
enum Work {
    Gets,
    /// Lists at one old revision.
    OldList,
    /// Lists at many old revisions.
    OldLists,
    QuietWatch,
    Hash,
    Compact,
    Mutex,
    /// Lists at old revisions of keys that each transaction writes together.
    JointLists,
}

const WORKS: [(Work, &str); 8] = [
    (
        Work::Gets,
        "Transactions that get 100 keys with 2,000 versions each",
    ),
    (Work::OldList, "Lists of these keys at one old revision"),
    (
        Work::OldLists,
        "Lists of these keys at random old revisions",
    ),
    (
        Work::QuietWatch,
        "Watches on an unchanged key, starting at revision 1",
    ),
    (Work::Hash, "HashKV"),
    (Work::Compact, "Compaction"),
    (Work::Mutex, "200 clients contend for a mutex"),
    (
        Work::JointLists,
        "Lists at random old revisions of 100 keys that transactions write together",
    ),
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
        if matches!(work, Work::JointLists) {
            let write = |nth| write_together(&client, nth);
            Cost::of(&target, load::each(JOINT_WRITES, 4, write)).await;
        }
        let cost = Cost::of(&target, run(&client, work, versions.cast_signed())).await;
        println!("hot-keys {}: {what}: {cost:.2?}", kind.name());
        costs.push(cost);
    }
    costs
}

fn key(nth: usize) -> String {
    format!("/registry/leases/kube-node-lease/node-{:03}", nth % KEYS)
}

async fn write_together(client: &Client, nth: usize) {
    let put = |key: usize| {
        let value = JOINT_CONTENT.value((nth * KEYS + key) as u64);
        Request::RequestPut(put(format!("/joint/{key:03}"), value))
    };
    let puts = pb::TxnRequest {
        success: operations((0..KEYS).map(put)),
        ..Default::default()
    };
    client.kv.clone().txn(puts).await.expect("it writes");
}

/// Lists a prefix at this many different revisions, from `first` on.
async fn list_at_old(client: &Client, prefix: &'static str, first: i64, revisions: usize) {
    let old_list = async |nth: usize| {
        let request = pb::RangeRequest {
            revision: first + (nth * 7919 % revisions) as i64,
            ..list(prefix)
        };
        assert_eq!(range(client, request).await.kvs.len(), KEYS);
    };
    load::each(3000, 4, old_list).await;
}

async fn run(client: &Client, work: Work, versions: i64) {
    let gets = async |_| {
        let gets = pb::TxnRequest {
            success: operations((0..KEYS).map(|nth| Request::RequestRange(get(key(nth))))),
            ..Default::default()
        };
        client.kv.clone().txn(gets).await.expect("it is answered");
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
        Work::OldList => list_at_old(client, "/registry/leases/", versions / 2, 1).await,
        Work::OldLists => {
            let half = versions / 2;
            list_at_old(client, "/registry/leases/", half, half as usize).await;
        }
        Work::JointLists => {
            let header = range(client, get("/quiet")).await.header;
            let first = header.expect("it has a header").revision - JOINT_WRITES as i64 + 1;
            list_at_old(client, "/joint/", first, JOINT_WRITES / 2).await;
        }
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
