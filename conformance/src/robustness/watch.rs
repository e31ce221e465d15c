//! The recorded form of a watch: its options and every response.

use crate::environment::values;
use crate::history::event::{is_put, key, revision};
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::Event;

/// The options of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchOptions {
    /// The prefix of the watched keys. If it is empty, all keys are watched.
    pub prefix: String,
    /// The start revision, or 0 for new events only.
    pub start: i64,
    /// Whether events contain `prev_kv`.
    pub previous: bool,
    /// Whether puts are filtered out.
    pub no_puts: bool,
}

impl WatchOptions {
    /// Options for a watch of all events of all keys, starting at revision `start`, with `prev_kv`.
    #[must_use]
    pub fn everything(start: i64) -> Self {
        Self {
            start,
            previous: true,
            ..Self::default()
        }
    }

    /// Whether the watch receives all events of all keys.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.prefix.is_empty() && !self.no_puts
    }

    /// Whether the watch must receive this event.
    #[must_use]
    pub fn wants(&self, event: &Event) -> bool {
        let begins = key(event).starts_with(self.prefix.as_bytes());
        begins && !(self.no_puts && is_put(event))
    }
}

/// A response: events, or a progress notification if there are none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Response {
    /// The time of the response, in nanoseconds since the start of the run.
    pub at: u64,
    /// The revision in the response header.
    pub revision: i64,
    /// The events.
    pub events: Vec<Event>,
}

/// The response that cancels a watch because events that it needs were compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cancellation {
    /// The compact revision in the response.
    pub compacted: i64,
    /// The time of the response, in nanoseconds since the start of the run.
    pub at: u64,
}

/// A watch with all its responses.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    /// The name of the watch in reports.
    pub who: String,
    /// The options.
    pub options: WatchOptions,
    /// The header revision of the `created` response, or 0 if that response never arrived.
    pub created: i64,
    /// The responses after the `created` response.
    pub responses: Vec<Response>,
    /// Set if a compaction cancelled the watch.
    pub behind: Option<Cancellation>,
    /// Whether the member may have run etcd, whose watches keep fewer guarantees.
    pub is_from_etcd: bool,
}

impl Watch {
    /// All events in the order in which they arrived.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.responses.iter().flat_map(|response| &response.events)
    }

    /// The first revision whose events the watch must receive.
    #[must_use]
    pub fn first(&self) -> i64 {
        match self.options.start {
            0 => self.created + 1,
            start => start,
        }
    }

    /// The newest revision received, in an event or in a progress notification.
    #[must_use]
    pub fn last(&self) -> i64 {
        let revisions = self
            .responses
            .iter()
            .map(|response| match response.events.last() {
                Some(event) => revision(event),
                None => response.revision,
            });
        revisions.max().unwrap_or(0)
    }

    /// The next revision that the watch needs: the one after its last event. Progress notifications
    /// don't count.
    #[must_use]
    pub fn due(&self) -> i64 {
        let last = self.events().last().map(revision);
        last.map_or(self.first(), |last| last + 1)
    }

    /// Adds a response.
    pub fn take_in(&mut self, mut answer: pb::WatchResponse, at: u64) {
        answer.events.iter_mut().for_each(values::shorten);
        let revision = answer.header.map_or(0, |header| header.revision);
        if answer.canceled {
            let compacted = answer.compact_revision;
            self.behind = (compacted > 0).then_some(Cancellation { compacted, at });
        } else if answer.created {
            self.created = revision;
        } else {
            self.responses.push(Response {
                at,
                revision,
                events: answer.events,
            });
        }
    }

    /// The start revision with which a client resumes the watch. It is the revision after the last
    /// event, or the compact revision if a compaction cancelled the watch. It is 0 if the watch
    /// asked only for new events and was never created.
    #[must_use]
    pub fn next(&self) -> i64 {
        match self.behind {
            Some(behind) => behind.compacted,
            None if self.options.start == 0 && self.created == 0 => 0,
            None => self.due(),
        }
    }

    /// Like [`Watch::next`], for a client that keeps its position by the headers of the responses.
    #[must_use]
    pub fn next_by_header(&self) -> i64 {
        match (self.behind, self.responses.last()) {
            (None, Some(last)) => last.revision + 1,
            _ => self.next(),
        }
    }
}

/// The `key` and `range_end` that select all keys with this prefix.
#[must_use]
pub fn range(prefix: &str) -> (Vec<u8>, Vec<u8>) {
    let mut end = prefix.as_bytes().to_vec();
    match end.last_mut() {
        // The prefixes used here end in a letter or digit, so the increment can't overflow.
        Some(last) => *last += 1,
        None => return (vec![0], vec![0]),
    }
    (prefix.as_bytes().to_vec(), end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::mvccpb::KeyValue;

    #[test]
    fn watch_resumes_after_the_last_event_or_at_the_compact_revision() {
        let mut watch = Watch::default();
        assert_eq!(
            watch.next(),
            0,
            "a watch for new events that was never created"
        );
        let header = |revision| {
            Some(pb::ResponseHeader {
                revision,
                ..Default::default()
            })
        };
        let created = pb::WatchResponse {
            header: header(7),
            created: true,
            ..Default::default()
        };
        watch.take_in(created, 1);
        assert_eq!(watch.next(), 8);
        let kv = KeyValue {
            mod_revision: 9,
            ..Default::default()
        };
        let event = Event {
            kv: Some(kv),
            ..Default::default()
        };
        let response = pb::WatchResponse {
            header: header(9),
            events: vec![event],
            ..Default::default()
        };
        watch.take_in(response, 2);
        assert_eq!(watch.next(), 10);
        let notice = pb::WatchResponse {
            header: header(11),
            ..Default::default()
        };
        watch.take_in(notice, 3);
        assert_eq!((watch.next(), watch.last()), (10, 11));
        assert_eq!(watch.next_by_header(), 12);
        let end = pb::WatchResponse {
            header: header(0),
            canceled: true,
            compact_revision: 15,
            ..Default::default()
        };
        watch.take_in(end, 4);
        let behind = Cancellation {
            compacted: 15,
            at: 4,
        };
        assert_eq!(watch.behind, Some(behind));
        assert_eq!(
            (watch.next(), watch.last()),
            (15, 11),
            "the cancellation is not a progress notification"
        );
    }
}
