//! The changes of a store by revision, as watchers received them.

use super::event::revision;
use crate::client::Client;
use crate::environment::values;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::Event;
use tonic::Status;

use pb::watch_request::RequestUnion;

/// All events of a revision, in order.
pub type Changes = Vec<Event>;

/// The recorded changes, each with the time at which it was first received. Until a revision is
/// compacted, every watcher must receive the same changes for it.
#[derive(Clone, Default)]
pub struct History {
    recorded: Arc<Mutex<BTreeMap<i64, (Changes, Instant)>>>,
    /// Skipped revisions and conflicting changes that `follow` has found but not yet returned. If
    /// the watch fails, they stay here until a later call of `follow` returns them.
    violations: Arc<Mutex<Vec<String>>>,
}

/// The reason why a watch ended early.
#[derive(Debug)]
pub enum WatchEnd {
    /// The start revision was compacted. The value is the oldest revision that remains.
    Compacted(i64),
    /// The stream failed.
    Broken(Status),
}

impl History {
    /// The newest recorded revision.
    #[must_use]
    pub fn last(&self) -> i64 {
        self.recorded()
            .last_key_value()
            .map_or(1, |(revision, _)| *revision)
    }

    /// The oldest recorded revision that is not compacted.
    #[must_use]
    pub fn first(&self) -> i64 {
        self.recorded()
            .first_key_value()
            .map_or(2, |(revision, _)| *revision)
    }

    /// The recorded changes after `revision`.
    #[must_use]
    pub fn since(&self, revision: i64) -> BTreeMap<i64, (Changes, Instant)> {
        let recorded = self.recorded();
        let newer = recorded.range(revision + 1..);
        newer.map(|(at, changes)| (*at, changes.clone())).collect()
    }

    /// Removes revisions before `oldest`, which have been compacted.
    pub fn forget_before(&self, oldest: i64) {
        let mut recorded = self.recorded();
        *recorded = recorded.split_off(&oldest);
    }

    /// Watches all keys from revision `start` through revision `end`, or indefinitely if `end` is
    /// `None`. Records new revisions and compares known revisions with the record. Returns a
    /// description of each difference or gap.
    ///
    /// # Errors
    /// When the watch ends before `end`.
    pub async fn follow(
        &self,
        client: &mut Client,
        start: i64,
        end: Option<i64>,
    ) -> Result<Vec<String>, WatchEnd> {
        let create = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                start_revision: start,
                ..Default::default()
            })),
        };
        // The request stream must stay open while responses are read.
        let requests = futures_util::StreamExt::chain(
            tokio_stream::iter([create]),
            futures_util::stream::pending(),
        );
        let replies = client
            .watch
            .watch(requests)
            .await
            .map_err(WatchEnd::Broken)?;
        let mut replies = replies.into_inner();
        let mut next = start;
        loop {
            if end.is_some_and(|end| next > end) {
                return Ok(std::mem::take(&mut *self.violations()));
            }
            let reply = replies.message().await.map_err(WatchEnd::Broken)?;
            let Some(mut reply) = reply else {
                return Err(WatchEnd::Broken(Status::ok("the stream ended")));
            };
            reply.events.iter_mut().for_each(values::shorten);
            if reply.canceled {
                return Err(match reply.compact_revision {
                    0 => WatchEnd::Broken(Status::internal(reply.cancel_reason)),
                    compacted => WatchEnd::Compacted(compacted),
                });
            }
            for changes in reply
                .events
                .chunk_by(|one, other| revision(one) == revision(other))
            {
                next = self.add(changes, next, &mut self.violations());
            }
        }
    }

    /// Records the changes of a new revision, or compares those of a known revision with the
    /// record. Returns the revision that must come next.
    fn add(&self, changes: &[Event], expected: i64, violations: &mut Vec<String>) -> i64 {
        let at = revision(&changes[0]);
        if at != expected {
            violations.push(format!("expected revision {expected}, received {at}"));
        }
        let known = self
            .recorded()
            .entry(at)
            .or_insert_with(|| (changes.to_vec(), Instant::now()))
            .0
            .clone();
        if known != changes {
            violations.push(format!(
                "revision {at} has changed: first {known:?}, now {changes:?}"
            ));
        }
        at + 1
    }

    fn violations(&self) -> MutexGuard<'_, Vec<String>> {
        self.violations.lock().expect("no holder panics")
    }

    fn recorded(&self) -> MutexGuard<'_, BTreeMap<i64, (Changes, Instant)>> {
        self.recorded.lock().expect("no holder panics")
    }
}
