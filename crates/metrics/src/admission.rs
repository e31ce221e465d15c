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
    /// A write waits in a queue, because too many other writes are in progress.
    WriteQueued = "delayed", "write_queue";
    /// A write that returns values, such as a put with prev_kv, waits for memory for its response.
    ResponseQueued = "delayed", "response_queue";
    /// A read waits, because all threads for such reads are busy.
    ReadQueued = "delayed", "read_queue";
    /// A read waits until there is enough free memory for its response.
    MemoryAwaited = "delayed", "read_memory";
    /// A request waits, because it exceeds a rate set with `sternpost limit`.
    RateDelayed = "delayed", "rate_limit";
    /// A queued write fails, because the member has completed no write for a whole request timeout.
    QueueTimedOut = "refused", "queue_timeout";
    /// A request exceeds a rate set with `sternpost limit`, and too many such requests are already waiting.
    RateRefused = "refused", "rate_limit";
    /// A response would need more memory than the member allows for a single response.
    ResponseRefused = "refused", "read_memory";
    /// The requests and responses of client connections already hold too much memory.
    MemoryRefused = "refused", "connection_memory";
    /// Too many writes are waiting to be committed or applied, or there is no disk space for the raft log.
    BacklogRefused = "refused", "raft_backlog";
    /// The store is at its quota, or the volume is full.
    SpaceRefused = "refused", "space";
    /// A write would exceed a prefix's quota, which was set with `sternpost limit`.
    QuotaRefused = "refused", "prefix_quota";
    /// A request exceeds a rate set with `sternpost limit set --warn`, and is served anyway.
    RateWarned = "warned", "rate_limit";
}

static FAMILY: LazyLock<(IntCounterVec, Vec<IntCounter>)> = LazyLock::new(|| {
    let help = "Requests that were delayed, were refused, or caused a rate limit warning.";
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
