//! Checks of the stored data, and of the clients that use it.

use super::{CLUSTER, Check, Counters, Facts, RECENT_MINUTES};
use crate::unix_millis;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::Finding;

pub const QUOTA_PERCENT_MAX: u64 = 80;
/// The store's growth trend is checked only once the store uses more than this share of the quota.
/// In a smaller store, growth is usually history that the next compaction removes.
pub const TREND_FROM_PERCENT: u64 = 50;
const DAY_SECS: f64 = 86_400.;
pub const OLD_REVISIONS_MAX: u64 = 100_000;
/// Keys larger than this are reported. The value is two thirds of the default request size limit.
pub const KEY_BYTES_MAX: u64 = 1 << 20;
const LEASE_SECS_MAX: i64 = 365 * 86_400;
pub const CLIENT_ERRORS_MIN: u64 = 50;
/// From this share on, old revisions are named as the cause of a full store.
const OLD_PERCENT_MIN: u64 = 50;

pub fn check(facts: &Facts<'_>) -> Vec<Finding> {
    let name = facts.name;
    let mut found = Vec::from_iter(quota(facts).into_iter().chain(compaction(facts)));
    let has_alarm = |name| facts.now.report.alarms.iter().any(|alarm| alarm == name);
    if has_alarm("NOSPACE") {
        let remedy = match used_percent(facts) {
            Some(..QUOTA_PERCENT_MAX) => "This member's store has room again.".to_owned(),
            _ => make_space(facts),
        };
        found.push(Finding {
            advice: format!("{remedy} Once all members have room, run `etcdctl alarm disarm`."),
            ..Check::AlarmNospace.at(CLUSTER, "The NOSPACE alarm is active, so puts fail.")
        });
    }
    if has_alarm("CORRUPT") {
        found.push(Check::AlarmCorrupt.at(
            CLUSTER,
            "The CORRUPT alarm is active: a member's data has diverged, so writes fail.",
        ));
    }
    if let Some(key) = facts
        .stored
        .largest_key
        .as_ref()
        .filter(|it| it.bytes > KEY_BYTES_MAX)
    {
        found.push(Check::LargeKeys.at(
            CLUSTER,
            &format!(
                "The key {} takes up {} KiB, and each change stores another copy.",
                escape(&key.key),
                key.bytes >> 10
            ),
        ));
    }
    if let Some((ttl_secs, id)) = facts
        .stored
        .longest_lease
        .filter(|it| it.0 > LEASE_SECS_MAX)
    {
        found.push(Check::EndlessLeases.at(
            CLUSTER,
            &format!(
                "The lease {:x} has a TTL of {} days, so its keys outlive their owner.",
                id,
                ttl_secs / 86_400
            ),
        ));
    }
    let [before, now] = [facts.before, facts.now]
        .map(|it| it.metrics.sum("etcd_debugging_mvcc_slow_watcher_total"));
    if before.min(now) > 0. {
        found.push(Check::SlowWatchers.at(name, &format!("Watchers that don't keep up with their events: {now}. A compaction will cancel them.")));
    }
    let mut clients = facts.clients.iter();
    if let Some(it) = clients.find(|it| it.errors >= CLIENT_ERRORS_MIN.max(it.requests / 2)) {
        found.push(Check::FailingClient.at(
            name,
            &format!(
                "{} of the last {} requests by {} have failed.",
                it.errors, it.requests, it.client
            ),
        ));
    }
    found
}

fn used_percent(facts: &Facts<'_>) -> Option<u64> {
    let report = &facts.now.report;
    let hundredfold = report.db_bytes.saturating_mul(100);
    hundredfold.checked_div(report.quota_bytes)
}

/// The advice for a store that is full, or will be.
fn make_space(facts: &Facts<'_>) -> String {
    match facts.stored.old_percent {
        percent @ OLD_PERCENT_MIN.. => format!(
            "Old revisions are {percent} % of the data. Run `etcdctl compact --physical {}`, and set or shorten --auto-compaction-retention.",
            facts.now.report.revision
        ),
        _ => "`sternpost usage` shows the largest prefixes. Delete keys, compact and defragment, or raise --quota-backend-bytes.".to_owned(),
    }
}

fn quota(facts: &Facts<'_>) -> Option<Finding> {
    let (report, name) = (&facts.now.report, facts.name);
    let percent = used_percent(facts)?;
    if percent >= QUOTA_PERCENT_MAX {
        return Some(Finding {
            advice: make_space(facts),
            ..Check::QuotaNear.at(name, &format!("The store uses {percent} % of its quota."))
        });
    }
    let secs_left = |since: &Counters| {
        let grown = report.db_bytes.saturating_sub(since.db_bytes) as f64;
        let secs = report.uptime_millis.saturating_sub(since.uptime_millis) as f64 / 1000.;
        report.quota_bytes.saturating_sub(report.db_bytes) as f64 / grown * secs
    };
    let secs =
        secs_left(facts.last(60).first()?).max(secs_left(facts.last(RECENT_MINUTES).first()?));
    let problem = format!(
        "The store uses {percent} % of its quota. At its current growth rate, it will be full in {:.1} hours.",
        secs / 3600.
    );
    (percent >= TREND_FROM_PERCENT && secs < 7. * DAY_SECS).then(|| Finding {
        advice: make_space(facts),
        ..Check::QuotaTrend.at(name, &problem)
    })
}

fn compaction(facts: &Facts<'_>) -> Option<Finding> {
    let old = facts.stored.old_revisions;
    // Even without auto-compaction, a client such as Kubernetes may compact. The member knows the
    // time of a compaction only if it happened after the member started, so an earlier compaction
    // is treated as if it had happened at startup.
    let since_last = unix_millis() as f64 / 1000.
        - facts
            .now
            .metrics
            .sum("etcd_debugging_mvcc_db_compaction_last");
    let is_recent = since_last.min(facts.now.report.uptime_millis as f64 / 1000.) < DAY_SECS;
    let has_compacted = facts
        .now
        .metrics
        .sum("etcd_debugging_mvcc_compact_revision")
        > 0.;
    let is_compacted = match facts.config {
        Some(config) => config.auto_compaction().is_some() || has_compacted && is_recent,
        // The first automatic compaction may still be due.
        None => is_recent,
    };
    let problem = format!("The store holds {old} old revisions, and nothing compacts them.");
    (old > OLD_REVISIONS_MAX && !is_compacted).then(|| Check::NoCompaction.at(CLUSTER, &problem))
}
