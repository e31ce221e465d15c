//! A summary of a log entry, used to compare etcd's log with ours. It identifies the entry and
//! tells whether losing the entry would matter.
//!
//! Client requests carry a unique ID, which is the same in both logs. A compaction doesn't count as
//! a write: it only removes history, so losing it loses no data.

use super::request;
use sternpost_proto::{
    decode_command,
    etcdlog::{Entry, EntryType, internal_raft_request::Request},
    etcdserverpb::alarm_request::AlarmAction,
    internal::{LogEntry, command::Verb, log_entry::Payload},
};

/// The term of the entries that add the initial members when etcd bootstraps a cluster.
const BOOTSTRAP_TERM: u64 = 1;

/// The summary of one entry.
#[derive(Clone, Copy, Debug)]
pub struct Trace {
    /// The term of the entry.
    pub term: u64,
    /// The ID of the request; 0 for entries that are not a request.
    pub id: u64,
    /// Whether the entry is a change that a client requested, and that may have been acknowledged.
    pub is_write: bool,
}

impl Trace {
    /// Summarizes an entry of etcd's log.
    pub fn of_etcd(entry: &Entry) -> Self {
        let term = entry.term;
        if entry.r#type != EntryType::EntryNormal as i32 {
            return Self {
                term,
                id: 0,
                is_write: term > BOOTSTRAP_TERM,
            };
        }
        let Some(decoded) = request::decode_request(&entry.data) else {
            let is_write = !entry.data.is_empty();
            return Self {
                term,
                id: 0,
                is_write,
            };
        };
        Self {
            term,
            id: request::id(&decoded),
            is_write: decoded.request.as_ref().is_some_and(is_etcd_write),
        }
    }

    /// Summarizes an entry of our log.
    pub fn of_ours(entry: &LogEntry) -> Self {
        let at = entry.log_id.unwrap_or_default();
        let (id, is_write) = match &entry.payload {
            Some(Payload::Command(encoded)) => match decode_command(encoded) {
                Ok(command) => {
                    let header = command.header.unwrap_or_default();
                    // Commands converted from etcd's log have no member ID, and don't count as
                    // Sternpost's writes. The local etcd log may still lack some of them, because
                    // another member may have converted them and replicated them to this one.
                    let is_etcds = header.member_id == 0;
                    let is_write = command.verb.as_ref().is_none_or(is_client_write);
                    (header.id, is_write && !is_etcds)
                }
                Err(_) => (0, true),
            },
            // Every membership change counts as a write, except entry 0, which bootstraps the
            // cluster.
            Some(Payload::Membership(_) | Payload::EtcdChange(_)) => (0, at.index > 0),
            Some(Payload::Blank(_)) | None => (0, false),
        };
        Self {
            term: at.term,
            id,
            is_write,
        }
    }

    /// Whether the two traces may describe the same entry.
    pub fn is_same_entry(&self, other: &Self) -> bool {
        self.term == other.term && self.id == other.id
    }
}

/// Whether an etcd request is a write that a client can issue.
fn is_etcd_write(request: &Request) -> bool {
    match request {
        Request::V2(request) => request.path.starts_with("/1/"),
        Request::Alarm(request) => request.action() != AlarmAction::Get,
        Request::Range(_)
        | Request::Compaction(_)
        | Request::LeaseCheckpoint(_)
        | Request::Authenticate(_)
        | Request::AuthStatus(_)
        | Request::AuthUserGet(_)
        | Request::AuthUserList(_)
        | Request::AuthRoleGet(_)
        | Request::AuthRoleList(_)
        | Request::ClusterVersionSet(_)
        | Request::ClusterMemberAttrSet(_)
        | Request::DowngradeInfoSet(_)
        | Request::DowngradeVersionTest(_) => false,
        _ => true,
    }
}

/// Whether a client requested this command. All other commands are proposed internally by members.
fn is_client_write(verb: &Verb) -> bool {
    match verb {
        Verb::LeaseRevoke(revoke) => revoke.expired_in_term == 0,
        Verb::Compaction(_)
        | Verb::LeaseCheckpoints(_)
        | Verb::MemberAttributes(_)
        | Verb::ClusterVersion(_)
        | Verb::Login(_)
        | Verb::DigestBase(_) => false,
        Verb::Put(_)
        | Verb::RaiseRevision(_)
        | Verb::DeleteRange(_)
        | Verb::Txn(_)
        | Verb::LeaseGrant(_)
        | Verb::Alarm(_)
        | Verb::Auth(_)
        | Verb::Limits(_)
        | Verb::Downgrade(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use sternpost_proto::{
        etcdserverpb::PutRequest,
        internal::{Command, CommandHeader},
    };

    #[test]
    fn commands_from_etcds_log_are_not_writes_of_sternpost() {
        for (member_id, is_write) in [(0, false), (7, true)] {
            let command = Command {
                header: Some(CommandHeader {
                    id: 5,
                    member_id,
                    ..CommandHeader::default()
                }),
                verb: Some(Verb::Put(PutRequest::default())),
            };
            let entry = LogEntry {
                log_id: None,
                payload: Some(Payload::Command(command.encode_to_vec().into())),
            };
            let trace = Trace::of_ours(&entry);
            assert_eq!((trace.id, trace.is_write), (5, is_write));
        }
    }
}
