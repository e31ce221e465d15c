//! Requests of an append stream that the peer has not answered yet.

use crate::types::TypeConfig;
use openraft::{
    LogIdOptionExt as _,
    raft::{AppendEntriesRequest, AppendResult},
};
use parking_lot::Mutex;
use std::sync::Arc;

/// The unanswered requests of one stream.
#[derive(Clone, Default)]
pub(super) struct Unanswered(Arc<Mutex<Sent>>);

#[derive(Default)]
struct Sent {
    /// The number of unanswered requests.
    unanswered: usize,
    /// At least one request of the stream was answered.
    answered: bool,
    /// The first entry that the peer is not known to have. `None` before the first request.
    needs: Option<u64>,
}

impl Unanswered {
    /// Adds a request. Returns true if the peer may defer its response, which requires two things.
    /// No commit may depend on the response. The peer must also have responded on this stream
    /// before, so that the state of its log is known.
    pub(super) fn note(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let mut sent = self.0.lock();
        sent.needs.get_or_insert(request.prev_log_id.next_index());
        sent.unanswered += 1;
        let all_committed =
            request.entries.is_empty() && request.leader_commit >= request.prev_log_id;
        sent.answered && all_committed
    }

    /// Records the answer to the oldest request.
    pub(super) fn answered(&self, answer: &AppendResult<TypeConfig>) {
        let mut sent = self.0.lock();
        sent.answered = true;
        sent.unanswered = sent.unanswered.saturating_sub(1);
        if let (Ok(Some(matched)), Some(needs)) = (answer, &mut sent.needs) {
            *needs = (*needs).max(matched.index + 1);
        }
    }

    /// The first entry that the peer still needs. `None` before the first request.
    pub(super) fn needs(&self) -> Option<u64> {
        self.0.lock().needs
    }

    /// Whether all requests are answered.
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().unanswered == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Data, Entry, EntryPayload, Vote, log_id};

    fn request(after: u64, last: u64) -> AppendEntriesRequest<TypeConfig> {
        let entries = after + 1..=last;
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(1, after)),
            entries: entries
                .map(|index| Entry {
                    log_id: log_id(1, index),
                    payload: EntryPayload::Normal(Data::from_encoded(Default::default())),
                })
                .collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn the_next_needed_entry_follows_the_last_match() {
        let unanswered = Unanswered::default();
        assert_eq!(unanswered.needs(), None);
        // If the entries have been purged, the requests carry none.
        unanswered.note(&request(3, 3));
        assert_eq!(unanswered.needs(), Some(4));
        unanswered.note(&request(3, 5));
        assert_eq!(unanswered.needs(), Some(4));
        unanswered.answered(&Ok(Some(log_id(1, 2))));
        assert_eq!(unanswered.needs(), Some(4));
        assert!(!unanswered.is_empty());
        unanswered.answered(&Ok(Some(log_id(1, 5))));
        assert!(unanswered.is_empty());
        assert_eq!(unanswered.needs(), Some(6));
    }

    #[test]
    fn an_answer_may_wait_if_no_commit_depends_on_it() {
        let unanswered = Unanswered::default();
        let committed = |last, after| AppendEntriesRequest {
            leader_commit: Some(log_id(1, after)),
            ..request(last, last)
        };
        // The first response on a stream can't be deferred, because the peer's log is not known
        // yet.
        assert!(!unanswered.note(&committed(3, 3)));
        unanswered.answered(&Ok(Some(log_id(1, 3))));
        assert!(unanswered.note(&committed(3, 3)));
        assert!(!unanswered.note(&committed(4, 3)));
        assert!(!unanswered.note(&request(4, 5)));
        assert!(unanswered.note(&committed(5, 5)));
    }
}
