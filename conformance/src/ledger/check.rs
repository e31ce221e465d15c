//! Compares a restarted server with the ledger, which is the record of the operations that clients
//! sent and of their outcomes.

use super::action::Row;
use super::model::{Model, ReplayStats};
use super::{HashSample, Ledger};
use crate::client::Client;
use crate::environment::values;
use crate::history::changes::{History, WatchEnd};
use std::collections::BTreeSet;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::KeyValue;
use tonic::{Code, Status};

/// Time limit for reading the server's history through a watch. The history has a few thousand
/// revisions, which normally take much less time.
const WATCH_LIMIT: Duration = Duration::from_secs(30);
/// The maximum number of violations that a check reports.
const REPORTS_MAX: usize = 20;
/// Number of hashes to compare, newest first. Most older hashes belong to revisions that have been
/// compacted.
const HASHES: usize = 60;

/// Statistics of a check.
#[derive(Debug, Default)]
pub struct CheckStats {
    /// Operations found in the history.
    pub found: ReplayStats,
    /// Leases whose keys were compared.
    pub leases: usize,
    /// Compared hashes.
    pub hashes: usize,
    /// Revisions read from the history.
    pub revisions: usize,
}

/// Prints the statistics of a check and returns them.
///
/// # Panics
/// With all violations that the check has found.
pub fn report(when: &str, checked: Result<CheckStats, Vec<String>>) -> CheckStats {
    match checked {
        Ok(stats) => {
            println!("{when}: {stats:?}");
            stats
        }
        Err(violations) => panic!("{when}:\n{}", violations.join("\n")),
    }
}

/// Compares a restarted server with all recorded operations. The operations are then removed from
/// the ledger, so the next check covers only newer ones.
///
/// # Errors
/// With all violations found.
pub async fn check(
    client: &mut Client,
    ledger: &Ledger,
    history: &History,
    model: &mut Model,
) -> Result<CheckStats, Vec<String>> {
    let mut violations = ledger.broken();
    let mut stats = CheckStats::default();
    let compared = compare_all(client, ledger, history, model, &mut violations, &mut stats).await;
    if let Err(status) = compared {
        violations.push(format!("a request of the check failed: {status}"));
    }
    if violations.is_empty() {
        return Ok(stats);
    }
    violations.truncate(REPORTS_MAX);
    Err(violations)
}

async fn compare_all(
    client: &mut Client,
    ledger: &Ledger,
    history: &History,
    model: &mut Model,
    violations: &mut Vec<String>,
    stats: &mut CheckStats,
) -> Result<(), Status> {
    // A lease can expire during the check. The comparison is repeated if the revision has changed
    // meanwhile.
    loop {
        let (current, _) = everything(client).await?;
        let last_received = history.last();
        if current < last_received {
            violations.push(format!(
                "revisions lost: the store is at {current}, a watcher received {last_received}"
            ));
            return Ok(());
        }
        stats.revisions += read_back(client, history, current, violations).await?;
        let changes = history.since(model.revision);
        let found = model.replay(&ledger.settle(), &changes, current, violations);
        stats.found.acked += found.acked;
        stats.found.unknown_done += found.unknown_done;
        stats.found.expired += found.expired;
        let (now, kvs) = everything(client).await?;
        let mut mismatches = Vec::new();
        newest_state(&kvs, model, &mut mismatches);
        let existing = leases(client, model, &mut mismatches).await?;
        let (after, _) = everything(client).await?;
        if (now, after) == (current, current) {
            violations.append(&mut mismatches);
            stats.leases = existing.len();
            model.settle_leases(&existing);
            break;
        }
    }
    hashes(client, ledger, violations, stats).await?;
    let last = sample(client, model.revision).await?;
    ledger.record_hash(last);
    history.forget_before(last.compacted.max(2));
    Ok(())
}

/// Reads the revision and all keys.
async fn everything(client: &mut Client) -> Result<(i64, Vec<KeyValue>), Status> {
    let request = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    let reply = client.kv.range(request).await?.into_inner();
    Ok((reply.header.map_or(0, |header| header.revision), reply.kvs))
}

/// Watches from the oldest uncompacted revision up to `current`, and returns the number of
/// revisions read. `history` compares the events with those that it recorded before the crash.
async fn read_back(
    client: &mut Client,
    history: &History,
    current: i64,
    violations: &mut Vec<String>,
) -> Result<usize, Status> {
    let mut start = history.first();
    loop {
        let watch = history.follow(client, start, Some(current));
        match tokio::time::timeout(WATCH_LIMIT, watch).await {
            Err(_) => {
                let last = history.last();
                violations.push(format!(
                    "incomplete watch from {start}: ended at {last} instead of {current}"
                ));
                return Ok(0);
            }
            Ok(Ok(mismatches)) => {
                violations.extend(mismatches);
                return Ok(usize::try_from(current - start + 1).unwrap_or(0));
            }
            Ok(Err(WatchEnd::Compacted(compacted))) if compacted > start => start = compacted,
            Ok(Err(WatchEnd::Compacted(compacted))) => {
                violations.push(format!("a watch from {start} is compacted at {compacted}"));
                return Ok(0);
            }
            Ok(Err(WatchEnd::Broken(status))) => return Err(status),
        }
    }
}

/// Reads the hash of a revision, for comparison in the next check.
async fn sample(client: &mut Client, revision: i64) -> Result<HashSample, Status> {
    let request = pb::HashKvRequest { revision };
    let reply = client.maintenance.hash_kv(request).await?.into_inner();
    Ok(HashSample {
        revision,
        compacted: reply.compact_revision,
        hash: reply.hash,
    })
}

/// Compares the server's current keys with the keys in the model.
fn newest_state(kvs: &[KeyValue], model: &Model, violations: &mut Vec<String>) {
    let found = kvs.iter().map(|kv| {
        let row = Row {
            value: values::short(&kv.value),
            lease: kv.lease,
            created: kv.create_revision,
            modified: kv.mod_revision,
            version: kv.version,
        };
        (String::from_utf8_lossy(&kv.key).into_owned(), row)
    });
    let found: Vec<(String, Row)> = found.collect();
    let made = model.rows.iter();
    let made: Vec<(String, Row)> = made.map(|(key, row)| (key.clone(), row.clone())).collect();
    if made != found {
        let at = made
            .iter()
            .zip(&found)
            .position(|(made, found)| made != found);
        let at = at.unwrap_or(made.len().min(found.len()));
        violations.push(format!(
            "wrong key or value: found {:?}, expected {:?}",
            found.get(at),
            made.get(at)
        ));
    }
}

/// Compares the server's leases with the model, including their TTLs and keys. Returns the ids of
/// the leases that exist on the server.
async fn leases(
    client: &mut Client,
    model: &Model,
    violations: &mut Vec<String>,
) -> Result<BTreeSet<i64>, Status> {
    let list = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await?;
    let list = list.into_inner().leases;
    let existing: BTreeSet<i64> = list.iter().map(|lease| lease.id).collect();
    let must = model.leases.iter().filter(|(_, lease)| lease.must_exist);
    let lost: Vec<i64> = must
        .map(|(id, _)| *id)
        .filter(|id| !existing.contains(id))
        .collect();
    let may = |id: &&i64| !model.leases.contains_key(id);
    let unexpected: Vec<&i64> = existing.iter().filter(may).collect();
    if !lost.is_empty() || !unexpected.is_empty() {
        violations.push(format!("leases lost: {lost:?}, unexpected: {unexpected:?}"));
    }
    let surviving = model.leases.iter().filter(|(id, _)| existing.contains(id));
    for (id, lease) in surviving {
        let request = pb::LeaseTimeToLiveRequest {
            id: *id,
            keys: true,
        };
        let response = client.lease.lease_time_to_live(request).await?.into_inner();
        let keys = response.keys.iter();
        let mut keys: Vec<String> = keys
            .map(|key| String::from_utf8_lossy(key).into_owned())
            .collect();
        // etcd returns the keys in random order.
        keys.sort_unstable();
        let is_valid = response.granted_ttl == lease.ttl && response.ttl <= lease.ttl;
        let ended = response.ttl < 0 && !lease.must_exist;
        if !ended && (!is_valid || keys != model.keys_of(*id)) {
            violations.push(format!(
                "lease {id} {lease:?}: expected keys {:?}, found {response:?}",
                model.keys_of(*id)
            ));
        }
    }
    Ok(existing)
}

/// Compares each recorded hash with the server's hash of that revision, unless the store has been
/// compacted since. Also skips the hash of a revision that was itself the target of a compaction,
/// because etcd returns that hash from a cache.
async fn hashes(
    client: &mut Client,
    ledger: &Ledger,
    violations: &mut Vec<String>,
    stats: &mut CheckStats,
) -> Result<(), Status> {
    for sample in ledger.hashes(HASHES) {
        let request = pb::HashKvRequest {
            revision: sample.revision,
        };
        let reply = match client.maintenance.hash_kv(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) if status.code() == Code::OutOfRange => continue,
            Err(status) => return Err(status),
        };
        if reply.compact_revision == sample.compacted {
            stats.hashes += 1;
            if reply.hash != sample.hash {
                violations.push(format!("{sample:?}, now {}", reply.hash));
            }
        }
    }
    Ok(())
}
