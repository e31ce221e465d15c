//! Checks for clients and prefixes that take more than their share.

use super::{CLUSTER, Check, Facts};
use crate::rules::describe;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::Finding;

/// A key is hot from this many calls a second, if they are half of all calls.
pub const HOT_KEY_RATE: u64 = 500;
/// A lister is heavy from this many bytes a second. One long list is not enough.
pub const LISTER_BYTES: u64 = 20 << 20;
pub const LISTER_CALLS: u64 = 3;
pub const IDLE_LEASES_MAX: u64 = 10_000;
pub const QUOTA_PERCENT_MAX: u64 = 90;

pub fn check(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::from_iter(
        [hot_key(facts), lister(facts), leases(facts)]
            .into_iter()
            .flatten(),
    );
    for (rule, used) in &facts.stored.quotas {
        if used.saturating_mul(100) >= rule.limit.saturating_mul(QUOTA_PERCENT_MAX) {
            let check = if *used >= rule.limit && !rule.only_warns {
                Check::PrefixQuotaReached
            } else {
                Check::PrefixQuota
            };
            found.push(check.at(
                CLUSTER,
                &format!("{used} of the quota of {} are used.", describe(rule)),
            ));
        }
    }
    found
}

fn rate(facts: &Facts<'_>, count: u64) -> u64 {
    count * 1000 / facts.traffic.window_millis.max(1)
}

/// A word of a command, or `placeholder` if a shell could take it for more than a word.
fn word(text: &[u8], placeholder: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/:._-@".contains(byte);
    if text.iter().all(is_plain) {
        escape(text)
    } else {
        placeholder.to_owned()
    }
}

fn hot_key(facts: &Facts<'_>) -> Option<Finding> {
    let hot = facts.traffic.keys.first()?;
    let all: u64 = facts.traffic.flows.iter().map(|it| it.requests).sum();
    let rate = rate(facts, hot.requests);
    (rate >= HOT_KEY_RATE && 2 * hot.requests >= all).then(|| {
        let problem = format!(
            "The key {} gets {rate} requests a second.",
            escape(&hot.key)
        );
        Check::HotKey.with_value(facts.name, &problem, &word(&hot.key, "KEY"))
    })
}

fn lister(facts: &Facts<'_>) -> Option<Finding> {
    let heavy = facts.traffic.flows.iter().find(|it| {
        ["Range", "RangeStream", "Txn"].contains(&it.method.as_str())
            && it.requests >= LISTER_CALLS
            && rate(facts, it.sent_bytes) >= LISTER_BYTES
    })?;
    let problem = format!(
        "The client {} at {} reads {} MiB a second under \"{}\".",
        escape(heavy.client.as_bytes()),
        heavy.address,
        rate(facts, heavy.sent_bytes) >> 20,
        escape(&heavy.prefix)
    );
    let client = word(heavy.client.as_bytes(), "CLIENT");
    Some(Check::HeavyLister.with_value(facts.name, &problem, &client))
}

fn leases(facts: &Facts<'_>) -> Option<Finding> {
    let idle = facts.stored.idle_leases;
    (idle >= IDLE_LEASES_MAX).then(|| {
        Check::LeakingLeases.at(
            CLUSTER,
            &format!("{idle} leases have no keys, and a TTL of at least an hour."),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_cannot_add_a_command_to_the_advice() {
        assert_eq!(word(b"/a/b-1", "KEY"), "/a/b-1");
        assert_eq!(word(b"a;rm b", "KEY"), "KEY");
    }
}
