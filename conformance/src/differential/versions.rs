//! The permitted differences from particular versions of etcd. Each rule names its row in the table
//! "etcd's versions" of docs/reference/compat.md.

use super::coverage::StoreState;
use super::op::{Op, Reply, RpcKind};
use super::ties::for_each_range;
use super::users::{AuthRequest, CallerIdentity};
use bytes::Bytes;
use std::ops::RangeInclusive;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

/// The minor version of the reference.
pub const NEWEST: u64 = 7;
/// The id of the watch in [`preparation`].
const BARRIER_WATCH: i64 = 7778;

/// A permitted difference.
pub struct Rule {
    /// The first cell of its row.
    pub row: &'static str,
    minors: RangeInclusive<u64>,
    effect: Effect,
}

enum Effect {
    /// Neither server gets the operation.
    Skip(fn(&Op, &CallerIdentity, StoreState) -> bool),
    /// If Sternpost refuses the operation with such a text, etcd doesn't get it, because it might
    /// execute it. The comparison with the reference checks these refusals.
    Refusal(fn(&Op, &str) -> bool),
    /// Changes both responses.
    Mask(fn(&Op, &mut Reply)),
}

/// All permitted differences.
pub const RULES: &[Rule] = &[
    Rule {
        row: "keys-only ranges",
        minors: 7..=7,
        effect: Effect::Mask(|op, reply| {
            for_each_range(op, reply, |request, reply| {
                if request.keys_only {
                    reply.kvs.iter_mut().for_each(|kv| kv.lease = 0);
                }
            });
        }),
    },
    Rule {
        row: "newer methods",
        minors: 4..=6,
        effect: Effect::Skip(|op, _, _| {
            matches!(
                op,
                Op::RangeStream(_) | Op::BadClientVersion(RpcKind::RangeStream, _)
            )
        }),
    },
    Rule {
        row: "newer methods",
        minors: 4..=4,
        effect: Effect::Skip(|op, _, _| matches!(op, Op::AuthStatus)),
    },
    Rule {
        row: "version numbers",
        minors: 4..=6,
        effect: Effect::Skip(|op, _, _| matches!(op, Op::Downgrade(_))),
    },
    Rule {
        row: "version numbers",
        minors: 4..=6,
        effect: Effect::Mask(|_, reply| {
            if let Reply::Status(status) = reply {
                status.version.clear();
                status.storage_version.clear();
            }
        }),
    },
    Rule {
        row: "newer fields",
        minors: 4..=5,
        effect: Effect::Mask(|_, reply| match reply {
            Reply::Status(status) => (status.db_size_quota, status.downgrade_info) = (0, None),
            Reply::HashKv(hash) => hash.hash_revision = 0,
            _ => {}
        }),
    },
    Rule {
        row: "newer fields",
        minors: 4..=4,
        effect: Effect::Mask(|_, reply| {
            if let Reply::Alarm(alarms) = reply {
                alarms.header = None;
            }
        }),
    },
    Rule {
        row: "denied maintenance",
        minors: 4..=5,
        effect: Effect::Refusal(|op, text| {
            is_denial(text) && matches!(op, Op::Defragment | Op::Hash | Op::HashKv(_))
        }),
    },
    Rule {
        row: "logins with an invalid token",
        minors: 4..=4,
        effect: Effect::Skip(|op, caller, _| {
            matches!(op, Op::Authenticate(_))
                && matches!(
                    caller,
                    CallerIdentity::InvalidToken | CallerIdentity::Token(_)
                )
        }),
    },
    Rule {
        row: "several faults in a request",
        minors: 4..=6,
        effect: Effect::Mask(|op, reply| {
            let may_have_several = match op {
                Op::Put(put) => put.ignore_value && put.lease != 0,
                _ => matches!(op, Op::Txn(_)),
            };
            if let Reply::Error(code, text, _) = reply
                && may_have_several
                && is_about_missing_data(text)
            {
                (*code, *text) = (tonic::Code::NotFound, "missing data".to_owned());
            }
        }),
    },
    Rule {
        row: "AuthStatus",
        minors: 5..=6,
        effect: Effect::Skip(|op, caller, _| matches!(op, Op::AuthStatus) && !is_root(caller)),
    },
    Rule {
        row: "invalid options",
        minors: 4..=5,
        effect: Effect::Refusal(|_, text| {
            ["invalid sort option", "invalid client api version"].contains(&text)
        }),
    },
    Rule {
        row: "empty ranges",
        minors: 4..=6,
        effect: Effect::Skip(|op, caller, _| !is_root(caller) && has_empty_range(op)),
    },
    Rule {
        row: "RoleGet of `root`",
        minors: 4..=5,
        effect: Effect::Mask(|op, reply| {
            if let (Op::Users(AuthRequest::RoleGet(get)), Reply::Users(role)) = (op, reply)
                && get.role == "root"
            {
                role.permissions.clear();
            }
        }),
    },
    Rule {
        row: "tokens",
        minors: 4..=4,
        effect: Effect::Refusal(|op, text| is_denial(text) && is_unguarded(op)),
    },
    Rule {
        row: "permissions",
        minors: 4..=4,
        effect: Effect::Refusal(|op, text| is_denial(text) && is_partly_guarded(op)),
    },
    Rule {
        row: "permissions",
        minors: 4..=4,
        effect: Effect::Skip(|op, caller, _| {
            !is_root(caller) && any_watch(op, |it| it.range_end == "\0")
        }),
    },
    Rule {
        row: "invalid grants and alarms",
        minors: 4..=4,
        effect: Effect::Refusal(|op, text| {
            matches!(op, Op::Users(AuthRequest::GrantPermission(_)))
                && ["permission not given", "invalid auth management"].contains(&text)
        }),
    },
    Rule {
        row: "invalid grants and alarms",
        minors: 4..=4,
        effect: Effect::Skip(
            |op, _, _| matches!(op, Op::Alarm(it) if (it.action, it.alarm) == (1, 0)),
        ),
    },
    Rule {
        row: "empty passwords",
        minors: 4..=4,
        effect: Effect::Skip(
            |op, _, _| matches!(op, Op::Users(AuthRequest::ChangePassword(it)) if it.password.is_empty()),
        ),
    },
    Rule {
        row: "nested puts during NOSPACE",
        minors: 4..=4,
        effect: Effect::Refusal(|op, text| {
            text == "mvcc: database space exceeded"
                && any_in_txn(op, |it| matches!(it, Request::RequestTxn(_)))
        }),
    },
    Rule {
        row: "watches from a negative revision",
        minors: 4..=4,
        effect: Effect::Skip(|op, _, _| any_watch(op, |it| it.start_revision < 0)),
    },
    Rule {
        row: "watches from the compacted revision",
        minors: 4..=4,
        effect: Effect::Skip(|op, _, now| {
            now.compacted > 0 && any_watch(op, |it| it.start_revision == now.compacted)
        }),
    },
];

fn effects(minor: u64) -> impl Iterator<Item = &'static Effect> {
    let rules = RULES.iter().filter(move |it| it.minors.contains(&minor));
    rules.map(|it| &it.effect)
}

/// Whether neither server gets this operation.
pub(super) fn skips(minor: u64, op: &Op, caller: &CallerIdentity, now: StoreState) -> bool {
    effects(minor).any(|it| matches!(it, Effect::Skip(applies) if applies(op, caller, now)))
}

/// Whether this response of Sternpost is a refusal that etcd need not share.
pub(super) fn is_newer_refusal(minor: u64, op: &Op, reply: &Reply) -> bool {
    let Reply::Error(_, text, _) = reply else {
        return false;
    };
    let text = text.trim_start_matches("etcdserver: ");
    effects(minor).any(|it| matches!(it, Effect::Refusal(applies) if applies(op, text)))
}

/// Removes the permitted differences from a response.
pub(super) fn mask(minor: u64, op: &Op, mut reply: Reply) -> Reply {
    for effect in effects(minor) {
        if let Effect::Mask(mask) = effect {
            mask(op, &mut reply);
        }
    }
    reply
}

/// The operations that must precede `op`. A compaction must not overtake a watcher, but etcd 3.4
/// reports progress even while watchers lag. It catches them all up together, so a past event for a
/// new watcher shows that none lags.
pub(super) fn preparation(minor: u64, op: &Op, now: StoreState) -> Vec<Op> {
    if minor != 4 || !matches!(op, Op::Compact(_)) {
        return Vec::new();
    }
    let watch = pb::WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        start_revision: now.revision,
        watch_id: BARRIER_WATCH,
        ..Default::default()
    };
    vec![
        Op::WatchCreate(0, watch),
        Op::Settle,
        Op::WatchCancel(0, BARRIER_WATCH),
    ]
}

/// Whether an error is one of those that etcd's versions check in different orders.
pub(crate) fn is_about_missing_data(text: &str) -> bool {
    let parts = [
        "key not found",
        "requested lease not found",
        "mvcc: required revision",
    ];
    parts.iter().any(|it| text.contains(it))
}

fn is_root(caller: &CallerIdentity) -> bool {
    *caller == CallerIdentity::InitialConnection
}

fn is_denial(text: &str) -> bool {
    let texts = [
        "user name is empty",
        "invalid auth token",
        "permission denied",
        "revision of auth store is old",
        "user name not found",
    ];
    texts.contains(&text)
}

/// Whether an etcd without the security patches serves this method to anybody.
fn is_unguarded(op: &Op) -> bool {
    matches!(
        op,
        Op::Grant(_)
            | Op::GrantAny(_)
            | Op::Revoke(_)
            | Op::TimeToLive(_)
            | Op::Leases
            | Op::KeepAlive(_)
            | Op::Members(_)
            | Op::Status
            | Op::Alarm(_)
            | Op::MoveLeader(_)
    )
}

/// Whether such an etcd checks only some of the permissions for this transaction.
fn is_partly_guarded(op: &Op) -> bool {
    any_in_txn(op, |it| match it {
        Request::RequestPut(put) => put.prev_kv || put.lease != 0,
        other => matches!(other, Request::RequestTxn(_)),
    })
}

fn has_empty_range(op: &Op) -> bool {
    let is_empty = |key: &Bytes, end: &Bytes| !matches!(&end[..], b"" | b"\0") && end <= key;
    let compares = |txn: &pb::TxnRequest| {
        txn.compare
            .iter()
            .any(|it| is_empty(&it.key, &it.range_end))
    };
    let is_in_txn = any_in_txn(op, |it| match it {
        Request::RequestRange(it) => is_empty(&it.key, &it.range_end),
        Request::RequestDeleteRange(it) => is_empty(&it.key, &it.range_end),
        Request::RequestTxn(txn) => compares(txn),
        Request::RequestPut(_) => false,
    });
    match op {
        Op::Range(it) | Op::RequireLeader(it) => is_empty(&it.key, &it.range_end),
        Op::Delete(it) => is_empty(&it.key, &it.range_end),
        Op::Txn(txn) => is_in_txn || compares(txn),
        _ => any_watch(op, |it| is_empty(&it.key, &it.range_end)),
    }
}

/// Whether any operation of a transaction matches, nested transactions included.
fn any_in_txn(op: &Op, matches: impl Fn(&Request) -> bool) -> bool {
    fn any(txn: &pb::TxnRequest, matches: &dyn Fn(&Request) -> bool) -> bool {
        let all = txn.success.iter().chain(&txn.failure);
        all.filter_map(|it| it.request.as_ref())
            .any(|it| matches(it) || matches!(it, Request::RequestTxn(txn) if any(txn, matches)))
    }
    matches!(op, Op::Txn(txn) if any(txn, &matches))
}

fn any_watch(op: &Op, matches: impl Fn(&pb::WatchCreateRequest) -> bool) -> bool {
    match op {
        Op::WatchCreate(_, request) => matches(request),
        Op::WatchOnce(requests) => requests.iter().any(|it| matches(&it.0)),
        _ => false,
    }
}
