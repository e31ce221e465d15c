//! The one metric of admission control: which requests wait or are refused, and why.
//!
//! The counters are global, because memory and queues are accounted for in code that has no
//! [`Metrics`](crate::Metrics).

use prometheus::{IntCounter, IntCounterVec, Opts};
use std::sync::LazyLock;

/// Declares the events, each with its labels `outcome` and `reason`.
macro_rules! events {
    ($(#[doc = $doc:literal] $name:ident = $outcome:literal, $reason:literal;)+) => {
        /// Something that admission control does to a request.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AdmissionEvent { $(#[doc = $doc] $name),+ }

        impl AdmissionEvent {
            /// The outcome, the reason and the meaning of each event.
            pub const ALL: &[[&str; 3]] = &[$([$outcome, $reason, $doc.trim_ascii()]),+];
        }
    };
}

events! {
    /// A write waits for those in flight.
    WriteQueued = "delayed", "write_queue";
    /// A write that returns values waits for memory.
    ResponseQueued = "delayed", "response_queue";
    /// A read waits for a thread.
    ReadQueued = "delayed", "read_queue";
    /// A response waits for memory.
    MemoryAwaited = "delayed", "read_memory";
    /// A request waits for a rule.
    RateDelayed = "delayed", "rate_limit";
    /// A write has waited in a queue for the whole request timeout.
    QueueTimedOut = "refused", "queue_timeout";
    /// Too many requests wait for rules.
    RateRefused = "refused", "rate_limit";
    /// A response can never get its memory.
    ResponseRefused = "refused", "read_memory";
    /// Connections hold too much memory.
    MemoryRefused = "refused", "connection_memory";
    /// Too many entries wait to be applied, or the log has no room.
    BacklogRefused = "refused", "raft_backlog";
    /// The store is at its quota, or the volume is full.
    SpaceRefused = "refused", "space";
    /// A prefix is at its quota.
    QuotaRefused = "refused", "prefix_quota";
    /// A request exceeds a rate that only warns.
    RateWarned = "warned", "rate_limit";
}

static FAMILY: LazyLock<(IntCounterVec, Vec<IntCounter>)> = LazyLock::new(|| {
    let help = "Requests that had to wait, were refused, or exceeded a rule that only warns.";
    let options = Opts::new("sternpost_admission_total", help);
    let family = IntCounterVec::new(options, &["outcome", "reason"]).expect("the names are valid");
    let series = AdmissionEvent::ALL
        .iter()
        .map(|it| family.with_label_values(&it[..2]));
    (family.clone(), series.collect())
});

impl AdmissionEvent {
    /// Counts one request.
    pub fn count(self) {
        FAMILY.1[self as usize].inc();
    }
}

/// The metric, for a registry.
pub(super) fn family() -> IntCounterVec {
    FAMILY.0.clone()
}
