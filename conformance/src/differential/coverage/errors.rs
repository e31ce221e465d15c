//! Tracks which of etcd's error messages a differential run has triggered. Each message in etcd's
//! error table must either be triggered by some operation, or be listed with the reason why no
//! operation can trigger it.

use super::tally::Tally;
use crate::differential::op::Reply;

/// Errors that a single member without authentication can return. A long run must trigger all of
/// them.
const REACHED: [&str; 28] = [
    "InvalidArgument: etcdserver: key is not provided",
    "InvalidArgument: etcdserver: key not found",
    "InvalidArgument: etcdserver: value is provided",
    "InvalidArgument: etcdserver: lease is provided",
    "InvalidArgument: etcdserver: too many operations in txn request",
    "InvalidArgument: etcdserver: duplicate key given in txn request",
    "InvalidArgument: etcdserver: invalid client api version",
    "InvalidArgument: etcdserver: invalid sort option",
    "OutOfRange: etcdserver: mvcc: required revision has been compacted",
    "OutOfRange: etcdserver: mvcc: required revision is a future revision",
    "ResourceExhausted: etcdserver: mvcc: database space exceeded",
    "NotFound: etcdserver: requested lease not found",
    "FailedPrecondition: etcdserver: lease already exists",
    "OutOfRange: etcdserver: too large lease TTL",
    "InvalidArgument: etcdserver: request is too large",
    "FailedPrecondition: etcdserver: authentication is not enabled",
    "DataLoss: etcdserver: corrupt cluster",
    "FailedPrecondition: etcdserver: bad leader transferee",
    "InvalidArgument: etcdserver: wrong downgrade target version format",
    "InvalidArgument: etcdserver: invalid downgrade target version",
    "Unknown: etcdserver: unknown method",
    "Unimplemented: RangeStream does not support custom sort orders",
    "Unimplemented: RangeStream does not support revision filters",
    "ResourceExhausted: grpc: received message larger than max",
    "watch refused: mvcc: watcher range is empty",
    "watch refused: mvcc: duplicate watch ID provided on the WatchStream",
    "watch refused: etcdserver: mvcc: required revision has been compacted",
    "watch ended by a compaction",
];

/// Additional errors that a server with authentication can return.
const REACHED_BY_USERS: [&str; 20] = [
    "FailedPrecondition: etcdserver: root user does not exist",
    "FailedPrecondition: etcdserver: root user does not have root role",
    "FailedPrecondition: etcdserver: user name already exists",
    "InvalidArgument: etcdserver: user name is empty",
    "FailedPrecondition: etcdserver: user name not found",
    "FailedPrecondition: etcdserver: role name already exists",
    "FailedPrecondition: etcdserver: role name not found",
    "InvalidArgument: etcdserver: role name is empty",
    "InvalidArgument: etcdserver: authentication failed, invalid user ID or password",
    "InvalidArgument: etcdserver: permission not given",
    "PermissionDenied: etcdserver: permission denied",
    "FailedPrecondition: etcdserver: role is not granted to the user",
    "FailedPrecondition: etcdserver: permission is not granted to the role",
    "Unauthenticated: etcdserver: invalid auth token",
    "InvalidArgument: etcdserver: invalid auth management",
    "InvalidArgument: etcdserver: revision of auth store is old",
    "Unknown: auth: authentication failed, password was given for no password user",
    "watch refused: rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    "watch refused: rpc error: code = Unauthenticated desc = etcdserver: invalid auth token",
    "watch refused: rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
];

const MEMBERS: &str = "needs membership changes: tests/cluster.rs";
const ALONE: &str = "a single member is always its own leader";
const CLOCK: &str = "depends on when the client cancels, not on the request";
const NEVER: &str = "etcd itself never sends it";
const ELECTION: &str = "tested with Lock and Election: tests/gateway.rs";

/// The remaining messages of the table, each with the reason why no operation triggers it.
pub const NOT_REACHED: &[(&str, &str)] = &[
    ("etcdserver: watch canceled", CLOCK),
    ("etcdserver: member ID already exist", MEMBERS),
    ("etcdserver: Peer URLs already exists", MEMBERS),
    (
        "etcdserver: re-configuration failed due to not enough started members",
        MEMBERS,
    ),
    ("etcdserver: given member URLs are invalid", MEMBERS),
    ("etcdserver: member not found", MEMBERS),
    ("etcdserver: can only promote a learner member", MEMBERS),
    (
        "etcdserver: can only promote a learner member which is in sync with leader",
        MEMBERS,
    ),
    ("etcdserver: too many learner members in cluster", MEMBERS),
    ("etcdserver: cluster ID mismatch", NEVER),
    (
        "etcdserver: too many requests",
        "needs 5,000 entries between commit and apply",
    ),
    ("etcdserver: no leader", ALONE),
    ("etcdserver: not leader", ALONE),
    ("etcdserver: leader changed", ALONE),
    (
        "etcdserver: not capable",
        "needs a cluster version below 3.0",
    ),
    (
        "etcdserver: server stopped",
        "depends on timing while the server stops",
    ),
    ("etcdserver: request timed out", ALONE),
    (
        "etcdserver: request timed out, possibly due to previous leader failure",
        ALONE,
    ),
    (
        "etcdserver: request timed out, possibly due to connection lost",
        ALONE,
    ),
    (
        "etcdserver: request timed out, waiting for the applied index took too long",
        ALONE,
    ),
    ("etcdserver: unhealthy cluster", MEMBERS),
    (
        "etcdserver: rpc not supported for learner",
        "the member is a voter",
    ),
    (
        "etcdserver: cluster version not found during downgrade",
        "the version is decided at the start",
    ),
    (
        "etcdserver: cluster has a downgrade job in progress",
        "needs a running downgrade: tests/downgrade.rs",
    ),
    ("etcdserver: no inflight downgrade job", NEVER),
    ("etcdserver: request canceled", CLOCK),
    ("etcdserver: context deadline exceeded", NEVER),
    ("not a primary lessor", ALONE),
    (
        "etcdserver: request timed out, leader transfer took too long",
        ALONE,
    ),
    ("raft proposal dropped", ALONE),
    (
        "bcrypt: password length exceeds 72 bytes",
        "a unit test of the server: password_that_bcrypt_would_truncate_is_rejected",
    ),
    (
        "auth: token signing attempted with verify-only key",
        "a unit test of the server: public_key_alone_cannot_sign",
    ),
    ("mutex: session is expired", ELECTION),
    ("\"leader\" field must be provided", ELECTION),
    ("election: not leader", ELECTION),
    ("election: no leader", ELECTION),
    ("context canceled", CLOCK),
    ("context deadline exceeded", CLOCK),
];

/// Registers the errors that must occur.
pub fn list(tally: &mut Tally) {
    tally.list_names("errors", REACHED.iter().map(|text| (*text).to_owned()));
}

/// Registers the errors that must occur with authentication.
pub fn list_of_users(tally: &mut Tally) {
    let texts = REACHED_BY_USERS.iter().map(|text| (*text).to_owned());
    tally.list_names("errors with authentication", texts);
}

/// Counts an error.
pub fn count(tally: &mut Tally, text: &str) {
    if let Some(index) = REACHED.iter().position(|listed| text.starts_with(listed)) {
        tally.hit("errors", index);
    }
    let mut of_users = REACHED_BY_USERS.iter();
    if let Some(index) = of_users.position(|listed| text.starts_with(listed)) {
        tally.hit("errors with authentication", index);
    }
}

/// The errors in a response.
pub fn of(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Error(code, text, _) => vec![format!("{code:?}: {text}")],
        Reply::Watch(replies) => replies
            .iter()
            .filter(|reply| reply.canceled && (reply.created || reply.compact_revision != 0))
            .map(|reply| match reply.compact_revision {
                0 => format!("watch refused: {}", reply.cancel_reason),
                _ => "watch ended by a compaction".to_owned(),
            })
            .collect(),
        _ => vec![],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every message of the table is in exactly one of the lists.
    #[test]
    fn every_error_is_listed_as_reached_or_not_reached() {
        let table = std::fs::read_to_string("../server/testdata/errors.tsv")
            .expect("the table is part of the workspace");
        for line in table.lines().skip(1) {
            let text = line
                .split('\t')
                .nth(4)
                .expect("the fifth column is the text");
            let text = text.split(" (N vs.").next().unwrap_or(text);
            let mut all = REACHED.iter().chain(&REACHED_BY_USERS);
            let reached = all.any(|listed| listed.ends_with(text));
            let excused = NOT_REACHED.iter().any(|(listed, _)| *listed == text);
            assert!(
                reached != excused,
                "{text}: reached {reached}, excused {excused}"
            );
        }
    }
}
