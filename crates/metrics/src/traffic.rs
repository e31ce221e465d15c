//! Bytes sent to and received from the other members. Each connection counts its bytes, and each
//! scrape adds the new counts to the per-member metrics.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// The maximum number of tracked remote ends. A cluster needs one for each member ID (incoming
/// connections) and one for each peer URL (outgoing connections). Without a limit, a caller could
/// grow the table forever by inventing member IDs. Once the limit is reached, the traffic of new
/// remote ends is not counted.
const ENDS_MAX: usize = 256;

/// The bytes exchanged with a remote end.
#[derive(Debug, Default)]
pub struct Bytes {
    /// Sent bytes.
    pub sent: AtomicU64,
    /// Received bytes.
    pub received: AtomicU64,
}

/// The remote end of a connection between members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RemoteEnd {
    /// An outgoing connection, by peer URL.
    Outgoing(String),
    /// An incoming connection, by member ID.
    Incoming(u64),
}

/// The counters of all remote ends.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<BTreeMap<RemoteEnd, Arc<Bytes>>>);

impl Traffic {
    /// The counters of a remote end.
    pub fn of(&self, end: RemoteEnd) -> Arc<Bytes> {
        let mut ends = self.0.lock();
        if ends.len() >= ENDS_MAX && !ends.contains_key(&end) {
            return Arc::default();
        }
        ends.entry(end).or_default().clone()
    }

    /// The bytes sent to and received from a member since the last call.
    pub fn take(&self, id: u64, urls: &[String]) -> (u64, u64) {
        let ends = self.0.lock();
        let of_member = ends.iter().filter(|(end, _)| match end {
            RemoteEnd::Outgoing(url) => urls.contains(url),
            RemoteEnd::Incoming(caller) => *caller == id,
        });
        of_member.fold((0, 0), |(sent, received), (_, bytes)| {
            (
                sent + bytes.sent.swap(0, Relaxed),
                received + bytes.received.swap(0, Relaxed),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_a_member_are_taken_once() {
        let traffic = Traffic::default();
        let url = "http://10.0.0.1:2380".to_owned();
        traffic
            .of(RemoteEnd::Outgoing(url.clone()))
            .sent
            .fetch_add(5, Relaxed);
        traffic
            .of(RemoteEnd::Incoming(1))
            .received
            .fetch_add(7, Relaxed);
        traffic
            .of(RemoteEnd::Incoming(2))
            .received
            .fetch_add(9, Relaxed);
        assert_eq!(traffic.take(1, std::slice::from_ref(&url)), (5, 7));
        assert_eq!(traffic.take(1, &[url]), (0, 0));
    }

    #[test]
    fn remote_ends_beyond_the_limit_are_not_stored() {
        let traffic = Traffic::default();
        for id in 0..2 * ENDS_MAX as u64 {
            traffic
                .of(RemoteEnd::Incoming(id))
                .sent
                .fetch_add(1, Relaxed);
        }
        assert_eq!(traffic.0.lock().len(), ENDS_MAX);
    }
}
