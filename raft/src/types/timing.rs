//! The deadlines between members, derived from `--election-timeout`.
//!
//! A deadline either decides who leads, as in etcd, or ends a wait for a dead member. None limits
//! how long a sync or a round trip may take: an answer counts for as long as a client can wait.

use std::time::Duration;

// In percent of the election timeout.
const HOLD: u32 = 5;
const TICK: u32 = 10;
const ASK_AGAIN: u32 = 20;
const STARTUP_WAIT: u32 = 40;
const CALLBACK: u32 = 50;
const CAMPAIGN_AGAIN: u32 = 50;
const LEASE: u32 = 100;
const LEADER_LOST: u32 = 150;
const ROUND: u32 = 200;
const CONFIRMATION_AGE: u32 = 300;
/// The first voter's turn begins this long after the lease, and each turn is random by as much.
const TURN_MARGIN: u32 = 5;
const TURNS: u32 = 90;

/// A longer election timeout doesn't lengthen the shortest hold, which delays a failover.
const SHORTEST_HOLD_MAX: Duration = Duration::from_millis(50);
/// No hold is longer, so a restart with the default election timeout outlasts any.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(1);

/// etcd's followers campaign, and its leaders step down, after one to two election timeouts.
const ETCD_EARLIEST: u32 = 100;
const ETCD_LATEST: u32 = 200;
/// etcd's time limit for a read from a peer, and the part of its request timeout for slow disks.
const ETCD_PATIENCE: Duration = Duration::from_secs(5);

/// How long a member that responds may leave entries, snapshot data or a ping behind them
/// unanswered. They may have to pass a narrow link.
pub(crate) const DATA_SILENCE: Duration = Duration::from_secs(60);

const _: () = {
    // A pause that etcd always survives causes no election, and no failover starts later than there.
    assert!(ETCD_EARLIEST <= LEASE && LEASE + 2 * TURN_MARGIN + TURNS <= ETCD_LATEST);
    assert!(ETCD_EARLIEST <= LEADER_LOST && LEADER_LOST + TICK <= ETCD_LATEST);
    // The first voter campaigns before clients are told that there is no leader.
    assert!(LEASE + 2 * TURN_MARGIN < LEADER_LOST);
    // A follower keeps its leader although two heartbeats in a row are lost.
    assert!(3 * ASK_AGAIN + TICK < LEASE);
    // The startup check can repeat a request, and a stopped voter delays no election.
    assert!(ASK_AGAIN < STARTUP_WAIT && STARTUP_WAIT < LEASE);
    // A leader gives up no read while it reports that it leads.
    assert!(LEADER_LOST < ROUND);
    // Heartbeats are sent one at a time, so the last answered one may be two round trips old.
    assert!(2 * LEASE + ASK_AGAIN < CONFIRMATION_AGE);
};

/// The deadlines for one election timeout.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing(Duration);

impl Timing {
    /// A leader steps down after this many ticks without a response from a quorum.
    pub(crate) const QUORUM_TICKS: u32 = LEADER_LOST / TICK;

    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self(election_timeout)
    }

    fn percent(self, percent: u32) -> Duration {
        self.0 * percent / 100
    }

    /// The interval of periodic checks. Elections count ticks, as in etcd, so a member doesn't
    /// blame the others for a time in which it was frozen or blocked itself.
    pub(crate) fn tick(self) -> Duration {
        self.percent(TICK)
    }

    /// For this long after its leader's last message, a member neither votes nor campaigns.
    pub(crate) fn lease(self) -> Duration {
        self.percent(LEASE)
    }

    /// The hold for a member that answers quickly. Its fractions pace an early election.
    pub(crate) fn shortest_hold(self) -> Duration {
        self.percent(HOLD).min(SHORTEST_HOLD_MAX)
    }

    /// The hold for a member that answers slowly. Members that ignore holds keep the lease.
    pub(crate) fn longest_hold(self) -> Duration {
        self.lease().min(HOLD_MAX)
    }

    /// The further wait of the voter at `place` among `voters`. `random` is any number.
    pub(crate) fn turn(self, place: u32, voters: u32, random: u32) -> Duration {
        let margin = self.percent(TURN_MARGIN);
        margin + margin * (random % 1000) / 1000 + self.percent(TURNS) * place / voters.max(1)
    }

    /// The wait after the `nth` vote in a row that has produced no leader. It grows, so that an
    /// election can also wait for a voter with a very slow disk.
    pub(crate) fn after_vote(self, nth: u32) -> Duration {
        self.lease() * nth.div_ceil(2).clamp(1, 3)
    }

    /// The wait after a pre-vote, which disturbs no other member.
    pub(crate) fn after_pre_vote(self) -> Duration {
        self.percent(CAMPAIGN_AGAIN)
    }

    /// An answered heartbeat that was sent longer ago says nothing about the present.
    pub(crate) fn confirmation_age(self) -> Duration {
        self.percent(CONFIRMATION_AGE)
    }

    /// After this silence of its leader, a follower reports that there is no leader.
    pub(crate) fn leader_lost(self) -> Duration {
        self.percent(LEADER_LOST)
    }

    /// The interval at which an unanswered request is repeated.
    pub(crate) fn ask_again(self) -> Duration {
        self.percent(ASK_AGAIN)
    }

    /// How long a starting member keeps asking voters that refuse the connection.
    pub(crate) fn startup_wait(self) -> Duration {
        self.percent(STARTUP_WAIT)
    }

    /// The limit for an exchange that is tried again afterwards, such as a leadership transfer.
    pub(crate) fn round(self) -> Duration {
        self.percent(ROUND)
    }

    /// etcd's dial timeout. Here it starts a second dial, and the first goes on.
    pub(crate) fn dial_again(self) -> Duration {
        Duration::from_secs(1) + self.0
    }

    /// If no dial has succeeded after this time, the member is also asked for a callback.
    pub(crate) fn callback(self) -> Duration {
        self.percent(CALLBACK)
    }

    /// A connection without progress is closed after this time. So are all to a silent member.
    pub(crate) fn member_lost(self) -> Duration {
        ETCD_PATIENCE.max(self.0)
    }

    /// etcd's request timeout, and the limit for connecting and for the answer to a short call.
    pub(crate) fn request(self) -> Duration {
        ETCD_PATIENCE + self.percent(ETCD_LATEST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_do_not_overlap_and_end_within_two_election_timeouts() {
        for election in [50, 1000, 50_000].map(Duration::from_millis) {
            let timing = Timing::new(election);
            for (place, voters) in (1..=9).flat_map(|all| (0..all).map(move |it| (it, all))) {
                let latest = timing.turn(place, voters, 999);
                assert!(latest < timing.turn(place + 1, voters, 0));
                assert!(timing.lease() + latest < 2 * election);
            }
        }
    }
}
