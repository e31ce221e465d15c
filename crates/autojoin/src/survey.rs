//! The result of a survey: one round of status requests to all known processes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use sternpost_proto::internal::{History, PeerStatus};

/// How long a survey waits for a DNS lookup, and for a response.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between surveys while the membership is changing.
pub const BUSY_PAUSE: Duration = Duration::from_millis(250);

/// A process that has answered.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub status: PeerStatus,
    /// The advertised URL at which the process answered. `None` if it answered only at another
    /// address, for example because its new DNS name doesn't resolve yet. Also `None` if a
    /// member has asked an isolated process, whose URL must not replace that of its original.
    pub reached_at: Option<String>,
    /// Whether it has answered over TLS at an advertised host and port.
    pub has_tls: bool,
    /// Whether it has answered without TLS.
    pub has_plaintext: bool,
    /// Whether it has answered at a `--sternpost-join` address.
    pub is_joined: bool,
    pub lists_us: bool,
    /// Its history, if it has removed this member.
    pub removed_us_in: Option<History>,
}

/// Another process with this one's member ID.
#[derive(Clone, Debug)]
pub struct Twin {
    pub status: PeerStatus,
    /// Whether it has answered at a `--sternpost-join` address.
    pub is_joined: bool,
}

/// The result of one round.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The responses by member ID. Includes this process if it has reached itself.
    pub answers: BTreeMap<u64, Answer>,
    /// The errors from querying the `--sternpost-join` addresses.
    pub errors: Vec<String>,
    /// The URLs of processes that run, but have another token or lack `--sternpost-join`.
    pub refusing: BTreeSet<String>,
    /// The names of the processes at those addresses that are members of another cluster. They are
    /// not among the answers. Empty unless this process is a member.
    pub rivals: BTreeSet<String>,
    /// The other processes with this one's member ID. They are not among the answers.
    pub twins: Vec<Twin>,
}

impl Survey {
    /// The histories of the processes that have removed this member.
    pub fn removers(&self) -> impl Iterator<Item = &History> {
        self.answers
            .values()
            .filter_map(|it| it.removed_us_in.as_ref())
    }

    pub fn statuses(&self) -> impl Iterator<Item = &PeerStatus> + Clone {
        self.answers.values().map(|answer| &answer.status)
    }
}

/// The `https://` URL with the same host and port.
pub fn with_tls(url: &str) -> String {
    url.replacen("http://", "https://", 1)
}
