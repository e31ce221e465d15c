//! The table of permitted differences between the responses of two correct servers. Everything else
//! must be equal.

use super::op::{Op, Reply};
use super::ties;
use sternpost_proto::etcdserverpb as pb;

/// A permitted difference.
pub struct Mask {
    /// Names the field that may differ, and says which of its properties are still compared.
    pub what: &'static str,
    /// The reason why two correct servers can differ.
    pub why: &'static str,
    apply: fn(&Op, &mut Reply),
}

/// All permitted differences.
pub const MASKS: &[Mask] = &[
    Mask {
        what: "header.cluster_id, header.member_id: only zero or not",
        why: "hashes of the peer URLs, which contain a port that differs per server",
        apply: |_, reply| {
            for_each_header(reply, &mut |header| {
                header.cluster_id = header.cluster_id.min(1);
                header.member_id = header.member_id.min(1);
            });
        },
    },
    Mask {
        what: "header.raft_term: only zero or not",
        why: "counts elections, and the two raft libraries start counting differently",
        apply: |_, reply| {
            for_each_header(reply, &mut |header| {
                header.raft_term = header.raft_term.min(1);
            });
        },
    },
    Mask {
        what: "LeaseTimeToLive.TTL: only its sign",
        why: "remaining seconds by the server's clock",
        apply: |_, reply| {
            if let Reply::TimeToLive(reply) = reply {
                reply.ttl = reply.ttl.signum();
            }
        },
    },
    Mask {
        what: "LeaseTimeToLive.keys: order",
        why: "undefined: taken from a hash map by the reference",
        apply: |_, reply| {
            if let Reply::TimeToLive(reply) = reply {
                reply.keys.sort();
            }
        },
    },
    Mask {
        what: "LeaseLeases.leases: order",
        why: "sorted by remaining time, which depends on the clock",
        apply: |_, reply| {
            if let Reply::Leases(reply) = reply {
                reply.leases.sort_by_key(|lease| lease.id);
            }
        },
    },
    Mask {
        what: "LeaseGrant.ID when the server chose it: only its sign",
        why: "made of member id, time and a counter",
        apply: |op, reply| {
            if let (Op::GrantAny(_), Reply::Grant(reply)) = (op, reply) {
                reply.id = reply.id.signum();
            }
        },
    },
    Mask {
        what: "Range not sorted by KEY: order of ties, and which ties a limit keeps",
        why: "the reference's sort is not stable",
        apply: |op, reply| ties::normalize(op, reply),
    },
    Mask {
        what: "RangeStream: chunk boundaries",
        why: "chunk sizes follow a heuristic; only the merged result is guaranteed",
        apply: |_, reply| {
            if let Reply::RangeStream(chunks) = reply {
                merge_chunks(chunks);
            }
        },
    },
    Mask {
        what: "Status: leader, sizes, raft position: only zero or not",
        why: "ids, files and log entries differ between servers",
        apply: |_, reply| {
            if let Reply::Status(status) = reply {
                status.leader = status.leader.min(1);
                status.db_size = status.db_size.signum();
                status.db_size_in_use = status.db_size_in_use.signum();
                status.raft_index = status.raft_index.min(1);
                status.raft_applied_index = status.raft_applied_index.min(1);
                status.raft_term = status.raft_term.min(1);
            }
        },
    },
    Mask {
        what: "Status.errors: runs of spaces",
        why: "Go's protobuf text format deliberately varies its spacing between builds",
        apply: |_, reply| {
            if let Reply::Status(status) = reply {
                for text in &mut status.errors {
                    let words: Vec<&str> = text.split_whitespace().collect();
                    *text = words.join(" ");
                }
            }
        },
    },
    Mask {
        what: "MemberList: ID (only zero or not), URLs (only how many)",
        why: "URLs contain a port that differs per server, and IDs are hashes of URLs",
        apply: |_, reply| {
            if let Reply::Members(list) = reply {
                for member in &mut list.members {
                    member.id = member.id.min(1);
                    member.peer_ur_ls.iter_mut().for_each(String::clear);
                    member.client_ur_ls.iter_mut().for_each(String::clear);
                }
            }
        },
    },
    Mask {
        what: "Authenticate.token: only its parts and the lengths of the random ones",
        why: "made of random letters, an index and a signature; our JWTs have one more claim",
        apply: |_, reply| {
            if let Reply::Authenticate(reply) = reply {
                let parts = reply
                    .token
                    .split('.')
                    .map(|part| match part.parse::<u64>() {
                        Ok(_) => "a number".to_owned(),
                        Err(_) if reply.token.split('.').nth(1) == Some(part) => {
                            "claims".to_owned()
                        }
                        Err(_) => format!("{} letters", part.len()),
                    });
                reply.token = parts.collect::<Vec<_>>().join(", ");
            }
        },
    },
    Mask {
        what: "Hash.hash: only that there is one",
        why: "covers the whole database file, whose layout differs between servers",
        apply: |_, reply| {
            if let Reply::Hash(reply) = reply {
                reply.hash = reply.hash.min(1);
            }
        },
    },
    Mask {
        what: "WatchResponse to a progress request: how many",
        why: "the reference drops a request while a watcher lags, so the request is repeated",
        apply: |op, reply| {
            if let (Op::WatchProgress(_), Reply::Watch(replies)) = (op, reply) {
                replies.truncate(1);
            }
        },
    },
];

/// Removes the permitted differences from a response.
///
/// Two differences are not in the table, because they depend on timing: how events are batched into
/// responses, and the header revision of a batch. For a live event, the header has the event's
/// revision. While the watcher catches up, the header has the store's revision. The `watch` module
/// therefore compares individual events instead of batches, and checks the watch guarantees.
pub fn apply(op: &Op, mut reply: Reply) -> Reply {
    for mask in MASKS {
        (mask.apply)(op, &mut reply);
    }
    reply
}

fn for_each_header(reply: &mut Reply, act: &mut dyn FnMut(&mut pb::ResponseHeader)) {
    match reply {
        Reply::Put(reply) => reply.header.iter_mut().for_each(act),
        Reply::Range(reply) => reply.header.iter_mut().for_each(act),
        Reply::RangeStream(chunks) => chunks
            .iter_mut()
            .filter_map(|chunk| chunk.range_response.as_mut()?.header.as_mut())
            .for_each(act),
        Reply::Delete(reply) => reply.header.iter_mut().for_each(act),
        Reply::Txn(reply) => for_each_txn_header(reply, act),
        Reply::Compact(reply) => reply.header.iter_mut().for_each(act),
        Reply::Grant(reply) => reply.header.iter_mut().for_each(act),
        Reply::Revoke(reply) => reply.header.iter_mut().for_each(act),
        Reply::TimeToLive(reply) => reply.header.iter_mut().for_each(act),
        Reply::Leases(reply) => reply.header.iter_mut().for_each(act),
        Reply::KeepAlive(replies) => replies
            .iter_mut()
            .filter_map(|reply| reply.header.as_mut())
            .for_each(act),
        Reply::HashKv(reply) => reply.header.iter_mut().for_each(act),
        Reply::Alarm(reply) => reply.header.iter_mut().for_each(act),
        Reply::Hash(reply) => reply.header.iter_mut().for_each(act),
        Reply::MoveLeader(reply) => reply.header.iter_mut().for_each(act),
        Reply::Downgrade(reply) => reply.header.iter_mut().for_each(act),
        Reply::AuthStatus(reply) => reply.header.iter_mut().for_each(act),
        Reply::Authenticate(reply) => reply.header.iter_mut().for_each(act),
        Reply::Users(reply) => reply.header.iter_mut().for_each(act),
        Reply::Status(reply) => reply.header.iter_mut().for_each(act),
        Reply::Defragment(reply) => reply.header.iter_mut().for_each(act),
        Reply::Members(reply) => reply.header.iter_mut().for_each(act),
        Reply::Watch(replies) => replies
            .iter_mut()
            .filter_map(|reply| reply.header.as_mut())
            .for_each(act),
        Reply::Settled(..) | Reply::Error(..) => {}
    }
}

/// Calls `act` on the header of a transaction's response and on all nested headers. A nested header
/// should contain only a revision. The masks preserve whether an id is zero, so an unexpected id in
/// a nested header is still detected.
fn for_each_txn_header(txn: &mut pb::TxnResponse, act: &mut dyn FnMut(&mut pb::ResponseHeader)) {
    use pb::response_op::Response;
    txn.header.iter_mut().for_each(&mut *act);
    for response in txn
        .responses
        .iter_mut()
        .filter_map(|op| op.response.as_mut())
    {
        match response {
            Response::ResponseRange(reply) => reply.header.iter_mut().for_each(&mut *act),
            Response::ResponsePut(reply) => reply.header.iter_mut().for_each(&mut *act),
            Response::ResponseDeleteRange(reply) => reply.header.iter_mut().for_each(&mut *act),
            Response::ResponseTxn(reply) => for_each_txn_header(reply, &mut *act),
        }
    }
}

fn merge_chunks(chunks: &mut Vec<pb::RangeStreamResponse>) {
    let mut whole = pb::RangeResponse::default();
    for chunk in chunks.drain(..).filter_map(|chunk| chunk.range_response) {
        whole.kvs.extend(chunk.kvs);
        whole.count += chunk.count;
        whole.more |= chunk.more;
        whole.header = chunk.header.or(whole.header);
    }
    chunks.push(pb::RangeStreamResponse {
        range_response: Some(whole),
    });
}
