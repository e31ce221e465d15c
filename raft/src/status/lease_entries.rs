//! Where the log last grants or revokes each lease.
//!
//! A follower can acknowledge a revocation before the leader has applied it. So the leader must
//! apply these entries before it renews a lease, but need not wait for any later ones.

use crate::types::{Entry, EntryPayload};
use prost::Message;
use std::sync::atomic::{AtomicU64, Ordering};
use sternpost_proto::internal::{LeaseGrant, LeaseRevoke};

/// Leases share this many slots, so nothing ever has to be removed. A collision only makes a renewal
/// wait for an entry of another lease. The number is prime, to spread IDs that follow a pattern.
const SLOTS: u64 = 4093;

/// The index of the last appended entry for each slot of leases.
#[derive(Debug)]
pub(crate) struct LeaseEntries(Box<[AtomicU64]>);

/// Two fields of `Command`. Decoding skips all others, however large they are.
#[derive(Message)]
struct LeaseCommand {
    #[prost(message, optional, tag = "20")]
    grant: Option<LeaseGrant>,
    #[prost(message, optional, tag = "21")]
    revoke: Option<LeaseRevoke>,
}

impl Default for LeaseEntries {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl LeaseEntries {
    /// Records an entry. Must be called before the entry can be sent to another member.
    pub(crate) fn record(&self, entry: &Entry) {
        // The apply worker reports a command that can't be decoded.
        if let EntryPayload::Normal(data) = &entry.payload
            && let Ok(LeaseCommand { grant, revoke }) = LeaseCommand::decode(&data.encoded()[..])
            && let Some(id) = grant.map(|it| it.id).or(revoke.map(|it| it.id))
        {
            self.slot(id).store(entry.log_id.index, Ordering::Release);
        }
    }

    /// An index after which no recorded entry in the log grants or revokes this lease.
    pub(crate) fn last(&self, id: i64) -> u64 {
        self.slot(id).load(Ordering::Acquire)
    }

    fn slot(&self, id: i64) -> &AtomicU64 {
        &self.0[(id.cast_unsigned() % SLOTS) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Data, log_id};
    use sternpost_proto::{
        etcdserverpb::PutRequest,
        internal::{Command, command::Verb},
    };

    #[test]
    fn only_grants_and_revocations_of_the_lease_count() {
        let entries = LeaseEntries::default();
        let verbs = [
            Verb::LeaseGrant(LeaseGrant { id: 7, ttl_secs: 5 }),
            Verb::LeaseGrant(LeaseGrant {
                id: -8,
                ttl_secs: 5,
            }),
            Verb::LeaseRevoke(LeaseRevoke {
                id: -8,
                expired_in_term: 1,
            }),
            Verb::Put(PutRequest {
                lease: 7,
                ..Default::default()
            }),
        ];
        for (index, verb) in (1..).zip(verbs) {
            let (header, verb) = (None, Some(verb));
            entries.record(&Entry {
                log_id: log_id(1, index),
                payload: EntryPayload::Normal(Data::propose(Command { header, verb }).unwrap()),
            });
        }
        assert_eq!([7, -8, 9].map(|id| entries.last(id)), [1, 3, 0]);
    }
}
