//! Prints steps as text that [`parse`](super::parse) accepts.

use super::{Step, parse::is_bare};
use crate::{
    apply::EntryPayload,
    testing::auth::{Action, Caller},
};
use prost::Message as _;
use std::fmt::Write as _;
use sternpost_proto::{
    authpb::{self, permission::Type},
    etcdserverpb::{self as pb, compare::TargetUnion, request_op::Request},
    internal::{self, AuthChange, CommandHeader, auth_change::Change, command::Verb},
};

/// Prints steps as a script, one per line.
pub fn print(steps: &[Step]) -> String {
    steps.iter().map(|step| step_text(step) + "\n").collect()
}

pub(super) fn step_text(step: &Step) -> String {
    match step {
        Step::Apply(payloads) => match &payloads[..] {
            [payload] => payload_text(payload),
            _ => {
                let payloads: Vec<String> = payloads.iter().map(payload_text).collect();
                format!("chunk {{ {} }}", payloads.join("; "))
            }
        },
        Step::Range(request) => range_request(request),
        Step::Stream(chunk, request) => {
            range_request(request).replacen("get", &format!("stream {chunk}"), 1)
        }
        Step::ReadTxn(request) => txn(request).replacen("txn", "read", 1),
        Step::Count(key, range_end) => format!("count {}", range(key, range_end)),
        Step::History(from, usize::MAX) => format!("history {from}"),
        Step::History(from, revisions_max) => format!("history {from} max={revisions_max}"),
        Step::Hash(revision) => format!("hash {revision}"),
        Step::Leases => "leases".to_owned(),
        Step::Lease(id) => format!("lease {id}"),
        Step::Alarms => "alarms".to_owned(),
        Step::Info => "info".to_owned(),
        Step::Cluster => "cluster".to_owned(),
        Step::Auth => "auth".to_owned(),
        Step::May(caller, right) => may_text(caller, right),
        Step::Verify => "verify".to_owned(),
        Step::Term(term) => format!("term {term}"),
        Step::CompactionStep(None) => "gc".to_owned(),
        Step::CompactionStep(Some(rows)) => format!("gc {rows}"),
        Step::Flush => "flush".to_owned(),
        Step::Reopen => "reopen".to_owned(),
        Step::Replay => "replay".to_owned(),
    }
}

fn payload_text(payload: &EntryPayload) -> String {
    match payload {
        EntryPayload::Blank | EntryPayload::TermStart(_) => "blank".to_owned(),
        EntryPayload::Membership(stored) => members(stored),
        EntryPayload::Command(command) => {
            let verb_text = verb(command.verb.as_ref().expect("scripts hold known commands"));
            user_text(command.header.as_ref()) + &verb_text
        }
    }
}

fn verb(verb: &Verb) -> String {
    match verb {
        Verb::Put(request) => put(request),
        Verb::DeleteRange(request) => delete(request),
        Verb::Txn(request) => txn(request),
        Verb::Compaction(request) => format!("compact {}", request.revision),
        Verb::LeaseGrant(grant) => format!("grant {} {}", grant.id, grant.ttl_secs),
        Verb::LeaseRevoke(revoke) => {
            format!("revoke {}", revoke.id) + &number(" expired_in", revoke.expired_in_term)
        }
        Verb::LeaseCheckpoints(checkpoints) => {
            let mut text = "checkpoint".to_owned();
            for lease in &checkpoints.leases {
                let _ = write!(text, " {}={}", lease.id, lease.remaining_secs);
            }
            text
        }
        Verb::Alarm(change) => {
            let kind = pb::AlarmType::try_from(change.alarm).expect("scripts name known alarms");
            let action = if change.clear { "clear" } else { "raise" };
            format!("alarm {action} {} {}", change.member_id, kind.as_str_name())
        }
        Verb::MemberAttributes(attributes) => {
            let mut text = format!(
                "attributes {} {}",
                attributes.member_id,
                quote(attributes.name.as_bytes())
            );
            for url in &attributes.client_urls {
                let _ = write!(text, " {}", quote(url.as_bytes()));
            }
            text
        }
        Verb::ClusterVersion(version) => {
            format!("cluster_version {}", quote(version.version.as_bytes()))
        }
        Verb::Downgrade(request) => {
            format!("downgrade {}", quote(request.target_version.as_bytes()))
        }
        Verb::Limits(change) => format!("# {change:?}"),
        Verb::Auth(change) => change_text(change),
        Verb::Login(login) => {
            let user = quote(login.user.as_bytes());
            format!("login {user} {}", login.password_index)
        }
        Verb::DigestBase(_) => "digest_base".to_owned(),
        Verb::RaiseRevision(raise) => format!("raise_revision {}", raise.to),
    }
}

fn members(stored: &[u8]) -> String {
    let stored =
        internal::StoredMembership::decode(stored).expect("scripts hold whole memberships");
    let membership = stored.membership.unwrap_or_default();
    let voters: Vec<u64> = membership
        .configs
        .into_iter()
        .flat_map(|config| config.ids)
        .collect();
    let mut text = "members".to_owned();
    for voter in &voters {
        let _ = write!(text, " {voter}");
    }
    let learners: Vec<u64> = membership
        .nodes
        .iter()
        .map(|node| node.id)
        .filter(|id| !voters.contains(id))
        .collect();
    if !learners.is_empty() {
        text += " learners";
    }
    for learner in learners {
        let _ = write!(text, " {learner}");
    }
    text
}

pub(super) fn put(request: &pb::PutRequest) -> String {
    format!("put {} {}", quote(&request.key), quote(&request.value))
        + &number(" lease", request.lease)
        + flag(" prev_kv", request.prev_kv)
        + flag(" ignore_value", request.ignore_value)
        + flag(" ignore_lease", request.ignore_lease)
}

pub(super) fn delete(request: &pb::DeleteRangeRequest) -> String {
    format!("delete {}", range(&request.key, &request.range_end))
        + flag(" prev_kv", request.prev_kv)
}

fn range_request(request: &pb::RangeRequest) -> String {
    let target = pb::range_request::SortTarget::try_from(request.sort_target)
        .expect("scripts sort by known targets");
    let sort = if request.sort_target == 0 {
        String::new()
    } else {
        format!(" sort={}", target.as_str_name().to_ascii_lowercase())
    };
    let order = ["", " order=asc", " order=desc"]
        [usize::try_from(request.sort_order).expect("known orders")];
    format!("get {}", range(&request.key, &request.range_end))
        + &number(" rev", request.revision)
        + &number(" limit", request.limit)
        + order
        + &sort
        + flag(" keys_only", request.keys_only)
        + flag(" count_only", request.count_only)
        + &number(" min_mod", request.min_mod_revision)
        + &number(" max_mod", request.max_mod_revision)
        + &number(" min_create", request.min_create_revision)
        + &number(" max_create", request.max_create_revision)
}

pub(super) fn txn(request: &pb::TxnRequest) -> String {
    let compares: Vec<String> = request.compare.iter().map(compare).collect();
    let mut text = "txn ".to_owned() + &compares.join(", ");
    for operations in [&request.success, &request.failure] {
        let operations: Vec<String> = operations.iter().map(operation).collect();
        let _ = write!(text, " {{ {} }}", operations.join("; "));
    }
    text
}

fn operation(operation: &pb::RequestOp) -> String {
    match operation
        .request
        .as_ref()
        .expect("scripts hold whole operations")
    {
        Request::RequestRange(request) => range_request(request),
        Request::RequestPut(request) => put(request),
        Request::RequestDeleteRange(request) => delete(request),
        Request::RequestTxn(request) => txn(request),
    }
}

fn compare(compare: &pb::Compare) -> String {
    let target = pb::compare::CompareTarget::try_from(compare.target)
        .expect("scripts compare known targets");
    let sign = ["=", ">", "<", "!="].get(usize::try_from(compare.result).unwrap_or(usize::MAX));
    let operand = match &compare.target_union {
        None => "unset".to_owned(),
        Some(TargetUnion::Value(value)) => quote(value),
        Some(
            TargetUnion::Version(number)
            | TargetUnion::CreateRevision(number)
            | TargetUnion::ModRevision(number)
            | TargetUnion::Lease(number),
        ) => number.to_string(),
    };
    let target = target.as_str_name().to_ascii_lowercase();
    format!(
        "{target} {} {} {operand}",
        range(&compare.key, &compare.range_end),
        sign.unwrap_or(&"?")
    )
}

pub(super) fn range(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => quote(key),
        [0] => quote(key) + "..",
        _ => quote(key) + ".." + &quote(range_end),
    }
}

fn number(name: &str, number: impl Into<i128>) -> String {
    match number.into() {
        0 => String::new(),
        number => format!("{name}={number}"),
    }
}

fn flag(name: &'static str, set: bool) -> &'static str {
    if set { name } else { "" }
}

/// Formats a key or value as a word of a script. The word is quoted if it is empty or contains a
/// byte that bare words don't allow.
pub(super) fn quote(word: &[u8]) -> String {
    if !word.is_empty() && word.iter().all(|byte| is_bare(*byte)) {
        return String::from_utf8_lossy(word).into_owned();
    }
    let mut text = "\"".to_owned();
    for byte in word {
        match byte {
            b'"' | b'\\' => {
                let _ = write!(text, "\\x{byte:02x}");
            }
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => {
                let _ = write!(text, "\\x{byte:02x}");
            }
        }
    }
    text + "\""
}

/// Returns `as USER REVISION `, or nothing if the command has no user.
fn user_text(header: Option<&CommandHeader>) -> String {
    header.map_or(String::new(), |header| {
        format!(
            "as {} {} ",
            quote(header.user.as_bytes()),
            header.auth_revision
        )
    })
}

fn change_text(change: &AuthChange) -> String {
    let change = change.change.as_ref();
    let name = |name: &str| quote(name.as_bytes());
    match change.expect("scripts hold known changes") {
        Change::Enabled(true) => "auth enable".to_owned(),
        Change::Enabled(false) => "auth disable".to_owned(),
        Change::UserAdd(add) => {
            let no_password = add.options.is_some_and(|options| options.no_password);
            let option = if no_password { " no_password" } else { "" };
            format!(
                "user add {}{option} {}",
                name(&add.name),
                quote(&add.password_hash)
            )
        }
        Change::UserDelete(delete) => format!("user delete {}", name(&delete.name)),
        Change::UserChangePassword(change) => {
            let hash = change.password_hash.as_ref();
            let hash = hash.map_or(String::new(), |hash| quote(hash));
            format!("user password {} {hash}", name(&change.name))
        }
        Change::UserGrantRole(grant) => {
            format!("user grant {} {}", name(&grant.user), name(&grant.role))
        }
        Change::UserRevokeRole(revoke) => {
            format!("user revoke {} {}", name(&revoke.name), name(&revoke.role))
        }
        Change::RoleAdd(add) => format!("role add {}", name(&add.name)),
        Change::RoleDelete(delete) => format!("role delete {}", name(&delete.role)),
        Change::RoleGrantPermission(grant) => {
            let permission = grant.perm.as_ref().map_or(String::new(), permission_text);
            format!("role grant {} {permission}", name(&grant.name))
        }
        Change::RoleRevokePermission(revoke) => {
            let keys = range(&revoke.key, &revoke.range_end);
            format!("role revoke {} {keys}", name(&revoke.role))
        }
    }
}

pub(super) fn permission_text(permission: &authpb::Permission) -> String {
    let kind = Type::try_from(permission.perm_type).expect("scripts grant known permissions");
    let keys = range(&permission.key, &permission.range_end);
    format!("{} {keys}", kind.as_str_name().to_ascii_lowercase())
}

fn may_text(caller: &Caller, right: &Action) -> String {
    let right = match right {
        Action::Login => "login".to_owned(),
        Action::Admin => "admin".to_owned(),
        Action::Current => "current".to_owned(),
        Action::Range(key, range_end) => format!("get {}", range(key, range_end)),
        Action::Put(request) => put(request),
        Action::DeleteRange(request) => delete(request),
        Action::Txn(request) => txn(request),
        Action::WriteLease(id) => format!("write_lease {id}"),
        Action::ReadLease(id) => format!("read_lease {id}"),
        Action::User(name) => format!("user {}", quote(name.as_bytes())),
        Action::Role(name) => format!("role {}", quote(name.as_bytes())),
    };
    format!(
        "may {} {} {right}",
        quote(caller.user.as_bytes()),
        caller.revision
    )
}
