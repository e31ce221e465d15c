//! Leadership, and the role of this member.

use std::time::Duration;

/// The current term and its leader, as seen by this member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// The leader, if one is known. This member counts as the leader only while a quorum confirms
    /// its leadership.
    pub leader: Option<u64>,
    /// This member is the leader, and it has applied the first entry of its term.
    pub leads: bool,
}

/// How strongly this member is preferred as the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderPreference {
    /// A leader transfers leadership to a healthy voter with a higher priority.
    pub priority: i64,
    /// How long this member ignores priorities after a client has made it the leader.
    pub move_leader_hold: Duration,
}

/// Leadership, and whether this member is a learner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    pub(crate) leadership: Leadership,
    pub(crate) is_learner: bool,
}
