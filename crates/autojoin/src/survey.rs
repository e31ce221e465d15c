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
    /// The IDs and the histories of the processes that have removed this member.
    pub fn removers(&self) -> impl Iterator<Item = (u64, &History)> {
        let answers = self.answers.iter();
        answers.filter_map(|(id, it)| Some((*id, it.removed_us_in.as_ref()?)))
    }

    /// Forgets the removals by processes that `lack_writes` of this member and don't lead. Such a process
    /// may run on a leftover volume of a history that was given up, and must not stop a member.
    pub fn ignore_idle_rivals(&mut self, lack_writes: impl Fn(&History) -> bool) {
        for answer in self.answers.values_mut().filter(|it| !it.status.leads) {
            answer.removed_us_in.take_if(|it| lack_writes(it));
        }
    }

    pub fn statuses(&self) -> impl Iterator<Item = &PeerStatus> + Clone {
        self.answers.values().map(|answer| &answer.status)
    }
}

/// The `https://` URL with the same host and port.
pub fn with_tls(url: &str) -> String {
    url.replacen("http://", "https://", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remover_that_lacks_writes_counts_only_if_it_leads() {
        for (leads, lacks_writes, removers) in
            [(true, true, 1), (false, false, 1), (false, true, 0)]
        {
            let mut survey = Survey::default();
            let answer = survey.answers.entry(1).or_default();
            (answer.status.leads, answer.removed_us_in) = (leads, Some(History::default()));
            survey.ignore_idle_rivals(|_| lacks_writes);
            assert_eq!(survey.removers().count(), removers);
        }
    }
}
