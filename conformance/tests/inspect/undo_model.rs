//! Undoes random mistakes while another client writes the same keys, and interrupts the command.
//!
//! The model needs no order between the two: a key that the other client has written ends as that
//! client left it, and every other key as it was before the mistake.

use super::{LIMIT, server, sternpost};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::{collections::BTreeMap, process::Command, time::Duration};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{binaries, client::Client, seeds, wait};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

/// More than one step of the command, so that a signal can end it halfway.
const KEYS: usize = 5000;
const MISTAKES: usize = 5;
/// The lease that a mistake may revoke, and one that lives.
const LEASES: [i64; 2] = [1, 2];

/// The value and the lease of each key.
type State = BTreeMap<String, (String, i64)>;

fn key(nth: usize) -> String {
    format!("/k/{nth:04}")
}

pub fn put(key: &str, value: &str, lease: i64) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        lease,
        ..Default::default()
    })
}

pub fn delete(key: &str, end: &str) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    })
}

/// Returns the revision afterwards.
pub async fn txn(client: &Client, requests: Vec<Request>) -> i64 {
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    let txn = pb::TxnRequest {
        success: requests.into_iter().map(operation).collect(),
        ..Default::default()
    };
    let done = client.kv.clone().txn(txn).await.expect("it is valid");
    done.into_inner().header.expect("it has a header").revision
}

async fn state(client: &Client) -> State {
    let range = pb::RangeRequest {
        key: "/k/".into(),
        range_end: "/k0".into(),
        ..Default::default()
    };
    let found = client.kv.clone().range(range).await.expect("it is valid");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let kvs = found.get_ref().kvs.iter();
    kvs.map(|kv| (text(&kv.key), (text(&kv.value), kv.lease)))
        .collect()
}

/// Puts most keys, some with a lease.
async fn fill(client: &Client, random: &mut StdRng) {
    for id in LEASES {
        // A lease that is left from the last mistake is refused.
        let grant = pb::LeaseGrantRequest { id, ttl: 3600 };
        drop(client.lease.clone().lease_grant(grant).await);
    }
    for first in (0..KEYS).step_by(100) {
        let requests = (first..first + 100).map(|nth| match random.random_range(0..10) {
            0 => delete(&key(nth), ""),
            draw => {
                let lease = LEASES.get(draw - 1).copied().unwrap_or(0);
                put(&key(nth), &random.random::<u32>().to_string(), lease)
            }
        });
        txn(client, requests.collect()).await;
    }
}

/// Returns its revision, and whether the first lease has ended.
async fn make_mistake(client: &Client, kind: usize, random: &mut StdRng) -> (i64, bool) {
    let first = random.random_range(0..100);
    let requests = match kind {
        0 => vec![put(&key(first), "wrong", 0)],
        1 => Vec::from_iter((first..first + 100).map(|nth| {
            if random.random() {
                put(&key(nth), "wrong", 0)
            } else {
                delete(&key(nth), "")
            }
        })),
        2 | 3 => vec![delete(&key(first), "/k0")],
        _ => {
            let revoke = pb::LeaseRevokeRequest { id: LEASES[0] };
            client
                .lease
                .clone()
                .lease_revoke(revoke)
                .await
                .expect("it lives");
            Vec::new()
        }
    };
    (txn(client, requests).await, kind > 3)
}

/// Puts one key, deletes it again with the probability `deletes`, and notes that in the model.
async fn interfere(client: &Client, model: &mut State, deletes: f64, random: &mut StdRng) {
    let key = key(random.random_range(0..KEYS));
    txn(client, vec![put(&key, "newer", 0)]).await;
    model.insert(key.clone(), ("newer".to_owned(), 0));
    if random.random_bool(deletes) {
        txn(client, vec![delete(&key, "")]).await;
        model.remove(&key);
    }
}

/// Compacts the history, and waits until the backups have all of it.
async fn compact(client: &Client, url: &str) {
    let revision = txn(client, vec![put("mark", "", 0)]).await;
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    client
        .kv
        .clone()
        .compact(request)
        .await
        .expect("it is valid");
    wait_archived(url, revision);
}

fn wait_archived(url: &str, revision: i64) {
    let line = format!("backup extract {url} --prefix none --at-revision {revision}");
    wait::until("the archive", LIMIT, || {
        (sternpost(&line).code == 0).then_some(())
    });
}

async fn check(target: &Target, url: Option<&str>, seed: u64) {
    let (client, mut random) = (target.client().await, StdRng::seed_from_u64(seed));
    for kind in 0..MISTAKES {
        fill(&client, &mut random).await;
        let mut model = state(&client).await;
        let (revision, is_revoked) = make_mistake(&client, kind, &mut random).await;
        let includes_leased = random.random();
        if is_revoked {
            model.retain(|_, (_, lease)| *lease != LEASES[0] || includes_leased);
            let ended = model.values_mut().filter(|(_, lease)| *lease == LEASES[0]);
            ended.for_each(|(_, lease)| *lease = 0);
        }
        // If few newer keys stay, most batches of a deleted range get by with one comparison.
        let deletes = if kind == 3 { 0.98 } else { 0.5 };
        for _ in 0..50 {
            interfere(&client, &mut model, deletes, &mut random).await;
        }
        if let Some(url) = url {
            compact(&client, url).await;
        }
        let mut undo = Command::new(binaries::sternpost());
        undo.args(["undo", &revision.to_string(), "--yes"])
            .args(["--endpoints", target.endpoint()])
            .arg(format!("--include-leased={includes_leased}"))
            .args(url.map(|url| format!("--url={url}")))
            .stdout(std::process::Stdio::null());
        for is_interrupted in [true, false, false] {
            let mut running = undo.spawn().expect("the program is built");
            let time = Duration::from_millis(random.random_range(0..400));
            let begun = std::time::Instant::now();
            let status = loop {
                interfere(&client, &mut model, deletes, &mut random).await;
                if is_interrupted && begun.elapsed() > time {
                    let pid = running.id();
                    let sent = Command::new("sh")
                        .args(["-c", &format!("kill -TERM {pid}")])
                        .status();
                    assert!(sent.is_ok_and(|it| it.success()));
                }
                if let Some(status) = running.try_wait().expect("it is a child") {
                    break status;
                }
            };
            assert!(
                is_interrupted || status.success(),
                "seed {seed}, kind {kind}"
            );
        }
        let found = state(&client).await;
        let keys = (0..KEYS).map(key);
        let wrong = keys.map(|key| (found.get(&key), model.get(&key), key));
        let wrong: Vec<_> = wrong.filter(|(found, model, _)| found != model).collect();
        assert!(wrong.is_empty(), "seed {seed}, kind {kind}: {wrong:?}");
    }
}

#[tokio::test]
async fn an_undo_of_the_live_history_loses_no_newer_write() {
    for seed in seeds("1", "1-20") {
        for kind in [Kind::Sternpost, Kind::Etcd] {
            check(&Plan::new(kind).without_fsync().start(), None, seed).await;
        }
    }
}

#[tokio::test]
async fn an_undo_from_the_backups_loses_no_newer_write() {
    for seed in seeds("1", "1-10") {
        let dir = tempfile::tempdir().unwrap();
        let url = dir.path().to_str().unwrap();
        let flags = format!("--sternpost-backup-url={url} --sternpost-backup-archive-interval=1s");
        let target = server(&flags).without_fsync().start();
        wait_archived(url, 1);
        check(&target, Some(url), seed).await;
    }
}
