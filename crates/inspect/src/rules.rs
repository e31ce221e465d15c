//! Checks the rules of `sternpost limit`, and puts them into words.

use crate::ClientName;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{ChangeLimitsRequest, LimitRule, limit_rule::Kind};
use sternpost_storage::{
    feature_level,
    limits::{RULES_MAX, has_expired, identity, is_temporary, subject},
};
use thiserror::Error;

/// The longest prefix or client name in a rule.
const NAME_BYTES_MAX: usize = 1024;

/// Why a change of the rules is refused.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum RuleError {
    /// The request neither sets nor removes a rule.
    #[error("the request has no rule")]
    Empty,
    /// The kind is missing, or from a later version.
    #[error("the kind of the rule is unknown to this version")]
    UnknownKind,
    /// The client has none of the forms of a [`ClientName`].
    #[error("the client must be user:NAME, cert:NAME, an IP address without a port, or unix")]
    BadClient,
    /// The rule would apply to everything.
    #[error("a rule needs a client or a prefix")]
    NoTarget,
    /// The client or the prefix is too long.
    #[error("a client or a prefix can have at most {NAME_BYTES_MAX} bytes")]
    TooLong,
    /// Nothing would ever pass.
    #[error("a rate must be at least 1")]
    ZeroRate,
    /// Keys have no owner.
    #[error("a quota applies to a prefix, so it can't have a client")]
    QuotaOfClient,
    /// The state machine has no clock.
    #[error("only a rate can expire: set the quota separately")]
    ExpiringQuota,
    /// More than [`RULES_MAX`] rules.
    #[error("a cluster can have at most {RULES_MAX} rules: remove some first")]
    TooMany,
    /// A removal matches no rule.
    #[error("no rule has exactly this client and prefix: `sternpost limit list` shows the rules")]
    NotFound,
}

/// Returns the rules to remove from `current`, and the rules to set, as they are stored.
pub fn resolve(
    request: &ChangeLimitsRequest,
    current: &[LimitRule],
    unix_millis: i64,
) -> Result<[Vec<LimitRule>; 2], RuleError> {
    match request.removed.len().max(request.set.len()) {
        0 => return Err(RuleError::Empty),
        1..=RULES_MAX => {}
        _ => return Err(RuleError::TooMany),
    }
    let mut removed = Vec::new();
    for wanted in &request.removed {
        let wanted = with_canonical_client(wanted)?;
        let is_wanted = |rule: &&LimitRule| {
            let kind = if wanted.kind == 0 {
                rule.kind
            } else {
                wanted.kind
            };
            subject(rule) == (&wanted.prefix, wanted.client.as_str(), kind)
                && (!request.removes_exactly || identity(rule) == identity(&wanted))
        };
        current.iter().find(is_wanted).ok_or(RuleError::NotFound)?;
        removed.extend(current.iter().filter(is_wanted).cloned());
    }
    let expires_unix_millis = match request.lifetime_millis {
        0 => 0,
        lifetime => unix_millis.saturating_add_unsigned(lifetime),
    };
    let set = request.set.iter().map(|rule| {
        check(LimitRule {
            expires_unix_millis,
            ..with_canonical_client(rule)?
        })
    });
    let set: Vec<_> = set.collect::<Result<_, _>>()?;
    // A new permanent rate takes effect at once.
    let ended = current.iter().filter(|old| {
        set.iter()
            .any(|new| suspends(old, new) || enforces(new, old))
    });
    removed.extend(ended.cloned());
    Ok([removed, set])
}

/// Whether `rule` takes the place of `other` until it expires.
fn suspends(rule: &LimitRule, other: &LimitRule) -> bool {
    is_temporary(rule) && identity(other) == (subject(rule), rule.only_warns, false)
}

/// Whether `rule` permanently enforces the limit that `warning` has tried out.
fn enforces(rule: &LimitRule, warning: &LimitRule) -> bool {
    warning.only_warns
        && warning.limit == rule.limit
        && identity(rule) == (subject(warning), false, false)
}

/// The candidate that now applies in the place of `rule`, which may be `rule` itself.
pub fn in_force<'a, T>(
    rule: &LimitRule,
    candidates: impl Iterator<Item = &'a T>,
    rule_of: impl Fn(&T) -> &LimitRule,
) -> Option<&'a T> {
    let applies = |it: &LimitRule| {
        (subject(it), it.only_warns) == (subject(rule), rule.only_warns)
            && !has_expired(it, crate::unix_millis() as i64)
    };
    candidates
        .filter(|&it| applies(rule_of(it)))
        .max_by_key(|&it| is_temporary(rule_of(it)))
}

/// The feature level from which setting these rules replaces only their own predecessors.
pub fn level_for(set: &[LimitRule], removed: &[LimitRule], current: &[LimitRule]) -> u32 {
    let mut kept = current.iter().filter(|it| !removed.contains(it)).chain(set);
    let is_layer = |old, new| subject(old) == subject(new) && identity(old) != identity(new);
    if kept.any(|old| set.iter().any(|new| is_layer(old, new))) {
        feature_level::LAYERED_RULES
    } else {
        feature_level::LIMITS
    }
}

fn with_canonical_client(rule: &LimitRule) -> Result<LimitRule, RuleError> {
    let mut rule = rule.clone();
    if !rule.client.is_empty() {
        let name = ClientName::parse(&rule.client).ok_or(RuleError::BadClient)?;
        rule.client = name.to_string();
    }
    Ok(rule)
}

fn check(rule: LimitRule) -> Result<LimitRule, RuleError> {
    let is_quota = matches!(rule.kind(), Kind::QuotaBytes | Kind::QuotaKeys);
    Err(match rule.client.len().max(rule.prefix.len()) {
        _ if rule.kind() == Kind::Unknown => RuleError::UnknownKind,
        0 => RuleError::NoTarget,
        bytes if bytes > NAME_BYTES_MAX => RuleError::TooLong,
        _ if !is_quota && rule.limit == 0 => RuleError::ZeroRate,
        _ if is_quota && !rule.client.is_empty() => RuleError::QuotaOfClient,
        _ if is_quota && rule.expires_unix_millis != 0 => RuleError::ExpiringQuota,
        _ => return Ok(rule),
    })
}

/// The name of a kind, which is also its flag in `sternpost limit set`.
pub fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Unknown => "unknown",
        Kind::Writes => "writes",
        Kind::ReadBytes => "read-bytes",
        Kind::QuotaBytes => "quota-bytes",
        Kind::QuotaKeys => "quota-keys",
    }
}

/// A rule for a message, such as `100 keys for the prefix "/a/"`.
pub fn describe(rule: &LimitRule) -> String {
    let unit = match rule.kind() {
        Kind::Unknown => "units",
        Kind::Writes => "writes a second",
        Kind::ReadBytes => "bytes read a second",
        Kind::QuotaBytes => "bytes",
        Kind::QuotaKeys => "keys",
    };
    let mut text = format!("{} {unit}", rule.limit);
    if !rule.client.is_empty() {
        text += &format!(" by {}", escape(rule.client.as_bytes()));
    }
    if !rule.prefix.is_empty() {
        text += &format!(" for the prefix \"{}\"", escape(&rule.prefix));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(kind: Kind, client: &str, prefix: &'static str, limit: u64) -> LimitRule {
        LimitRule {
            kind: kind.into(),
            client: client.to_owned(),
            prefix: prefix.into(),
            limit,
            ..LimitRule::default()
        }
    }

    #[test]
    fn bad_rules_are_refused() {
        for (rule, lifetime_millis, expected) in [
            (rule(Kind::Unknown, "", "a", 1), 0, RuleError::UnknownKind),
            (rule(Kind::Writes, "ann", "", 1), 0, RuleError::BadClient),
            (rule(Kind::Writes, "", "", 1), 0, RuleError::NoTarget),
            (rule(Kind::ReadBytes, "unix", "", 0), 0, RuleError::ZeroRate),
            (
                rule(Kind::QuotaKeys, "unix", "a", 1),
                0,
                RuleError::QuotaOfClient,
            ),
            (
                rule(Kind::QuotaBytes, "", "a", 1),
                5,
                RuleError::ExpiringQuota,
            ),
        ] {
            let request = ChangeLimitsRequest {
                set: vec![rule],
                lifetime_millis,
                ..Default::default()
            };
            assert_eq!(resolve(&request, &[], 1), Err(expected));
        }
    }

    #[test]
    fn enforcing_the_limit_of_a_warning_replaces_it() {
        let current = [LimitRule {
            only_warns: true,
            ..rule(Kind::Writes, "", "a", 5)
        }];
        for (limit, lifetime_millis, expected) in [(5, 0, (1, 2)), (6, 0, (0, 3)), (5, 9, (0, 3))] {
            let request = ChangeLimitsRequest {
                set: vec![rule(Kind::Writes, "", "a", limit)],
                lifetime_millis,
                ..Default::default()
            };
            let [removed, set] = resolve(&request, &current, 1).unwrap();
            let level = level_for(&set, &removed, &current);
            assert_eq!((removed.len(), level), expected);
        }
    }

    #[test]
    fn a_removal_without_a_kind_takes_all_rules_of_its_target() {
        let current = [
            rule(Kind::Writes, "", "a", 1),
            rule(Kind::QuotaKeys, "", "a", 1),
            rule(Kind::Writes, "::1", "a", 1),
        ];
        let removed = |kind, client| {
            let request = ChangeLimitsRequest {
                removed: vec![rule(kind, client, "a", 0)],
                ..Default::default()
            };
            resolve(&request, &current, 1).map(|[removed, _]| removed.len())
        };
        assert_eq!(removed(Kind::Unknown, ""), Ok(2));
        assert_eq!(removed(Kind::Writes, "0::1"), Ok(1));
        assert_eq!(removed(Kind::ReadBytes, ""), Err(RuleError::NotFound));
    }
}
