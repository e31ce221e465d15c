//! The state digest: a rolling CRC-32C of all changes, in the order in which they were made.
//!
//! Members compare their digests to detect that their data differs. The digest covers the rows of
//! the history and all changes to leases, alarms, members and users. It must not cover anything
//! that may legitimately differ between members, such as the block boundaries in the table of key
//! counts, or the progress of a compaction.

use crate::ids::{LeaseId, MemberId};

/// A change that is not in the MVCC history, such as a change to a lease or an alarm.
#[derive(Clone, Copy)]
pub(crate) enum DigestRecord<'a> {
    Lease {
        id: LeaseId,
        ttl_secs: i64,
        remaining_secs: i64,
    },
    LeaseRevoked {
        id: LeaseId,
    },
    Alarm {
        member: u64,
        kind: i32,
        raised: bool,
    },
    Compaction {
        revision: i64,
    },
    /// The membership without the names of the members.
    Membership(&'a [u8]),
    Attributes {
        member: MemberId,
        record: &'a [u8],
    },
    ClusterVersion(&'a str),
    FeatureLevel(u32),
    /// The encoded rules of `sternpost limit`.
    Limits(&'a [u8]),
    /// The target version; empty if the downgrade has ended.
    Downgrade(&'a str),
    /// Resets the digest, regardless of its previous value.
    Base {
        index: u64,
        revision: i64,
        compact_revision: i64,
    },
    /// A change to the row of a user, a role or the authentication status.
    Auth {
        key: &'a [u8],
        /// `None` if the row is deleted.
        row: Option<&'a [u8]>,
    },
}

/// Returns `digest` updated with a row of the MVCC history.
pub(crate) fn event(digest: u32, row: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(digest, b"e"), row)
}

/// Returns `digest` updated with a change that is not in the MVCC history.
pub(crate) fn record(digest: u32, record: DigestRecord<'_>) -> u32 {
    let mut out = Vec::with_capacity(32);
    match record {
        DigestRecord::Lease {
            id,
            ttl_secs,
            remaining_secs,
        } => {
            out.push(b'l');
            numbers(&mut out, [id.0, ttl_secs, remaining_secs]);
        }
        DigestRecord::LeaseRevoked { id } => {
            out.push(b'r');
            numbers(&mut out, [id.0]);
        }
        DigestRecord::Alarm {
            member,
            kind,
            raised,
        } => {
            out.push(b'a');
            let fields = [member as i64, i64::from(kind), i64::from(raised)];
            numbers(&mut out, fields);
        }
        DigestRecord::Compaction { revision } => {
            out.push(b'c');
            numbers(&mut out, [revision]);
        }
        DigestRecord::Membership(bytes) => {
            out.push(b'm');
            out.extend_from_slice(bytes);
        }
        DigestRecord::Attributes { member, record } => {
            out.push(b't');
            numbers(&mut out, [member.0 as i64]);
            out.extend_from_slice(record);
        }
        DigestRecord::ClusterVersion(version) => {
            out.push(b'v');
            out.extend_from_slice(version.as_bytes());
        }
        DigestRecord::FeatureLevel(level) => {
            out.push(b'f');
            numbers(&mut out, [i64::from(level)]);
        }
        DigestRecord::Limits(rules) => {
            out.push(b'q');
            out.extend_from_slice(rules);
        }
        DigestRecord::Downgrade(target) => {
            out.push(b'w');
            out.extend_from_slice(target.as_bytes());
        }
        DigestRecord::Base {
            index,
            revision,
            compact_revision,
        } => {
            out.push(b'b');
            numbers(&mut out, [index as i64, revision, compact_revision]);
            return crc32c::crc32c(&out);
        }
        DigestRecord::Auth { key, row } => {
            out.push(b'u');
            numbers(&mut out, [key.len() as i64, i64::from(row.is_some())]);
            out.extend_from_slice(key);
            out.extend_from_slice(row.unwrap_or_default());
        }
    }
    crc32c::crc32c_append(digest, &out)
}

fn numbers<const N: usize>(out: &mut Vec<u8>, numbers: [i64; N]) {
    for number in numbers {
        out.extend_from_slice(&number.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn records_that_differ_in_one_number_have_different_digests() {
        let lease = |id, ttl_secs, remaining_secs| DigestRecord::Lease {
            id: LeaseId(id),
            ttl_secs,
            remaining_secs,
        };
        let alarm = |member, kind, raised| DigestRecord::Alarm {
            member,
            kind,
            raised,
        };
        let records = [
            lease(1, 60, 0),
            lease(2, 60, 0),
            lease(1, 61, 0),
            lease(1, 60, 30),
            alarm(1, 1, true),
            alarm(2, 1, true),
            alarm(1, 2, true),
            alarm(1, 1, false),
            DigestRecord::Compaction { revision: 5 },
            DigestRecord::Compaction { revision: 6 },
        ];
        let digests = BTreeSet::from(records.map(|change| record(7, change)));
        assert_eq!(digests.len(), records.len());
    }
}
