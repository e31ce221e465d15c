//! Decides which member takes the cluster's backups.
//!
//! The leader assigns the duty to one member, preferably a follower, and renews the assignment with
//! each periodic health probe. An assignment that isn't renewed expires after [`ASSIGNMENT_TTL`],
//! and only then does the leader pick another member. A member whose backups keep failing is replaced
//! at once. If two members take backups at the same time, that wastes space but loses no backup.
//!
//! An etcd leader assigns nothing. Each member then decides from its own probes whether it is the
//! best candidate.

use crate::member::Member;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use sternpost_proto::internal::ProbeResponse;
use tokio::time::Instant;

/// How long an assignment lasts unless it is renewed. Members are probed every two seconds.
const ASSIGNMENT_TTL: Duration = Duration::from_secs(10);
/// How long the leader waits before it reassigns the duty: `ASSIGNMENT_TTL` plus a margin for
/// latency.
const REASSIGN_DELAY: Duration = Duration::from_secs(12);
/// Probe responses older than this are ignored.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(6);
/// How long a member is passed over after its backups kept failing.
const FAILURE_TTL: Duration = Duration::from_secs(30 * 60);
/// How long a member waits for another one to continue the archive, before it accepts a gap.
const PASS_TTL: Duration = Duration::from_secs(15);
/// A member's older report of the changes that it has is ignored. This limit is long, because the
/// member that needs such a report has often just been paused.
const REPORT_AGE_MAX: Duration = Duration::from_secs(60);

/// This member's backup assignment and, on the leader, the state for choosing the assignee.
pub struct BackupDuty {
    state: Mutex<DutyState>,
}

#[derive(Default)]
struct DutyState {
    /// Whether this member has a backup location and a backup thread.
    is_capable: bool,
    /// When this member's backups were last seen to keep failing.
    failed_at: Option<Instant>,
    /// The end of the archive at which this member last passed the duty on, and when.
    passed: Option<(u64, Instant)>,
    /// The highest log index that this member has archived.
    backed_up: u64,
    /// When this member's assignment expires.
    until: Option<Instant>,
    /// Whether this member is uploading a snapshot, which a successor would have to restart.
    is_uploading: bool,
    /// Each member's last probe response.
    answers: BTreeMap<u64, BackupStatus>,
    /// On the leader: the assigned member, and when its assignment was last renewed.
    chosen: Option<(u64, Instant)>,
}

/// A member's response to a probe.
#[derive(Clone, Copy, Debug)]
pub struct BackupStatus {
    /// Whether the member is configured to take backups.
    pub capable: bool,
    /// Whether the member is currently taking backups.
    pub is_active: bool,
    /// Whether the member's backups keep failing.
    pub is_failing: bool,
    /// The highest log index that the member has archived.
    pub backed_up: u64,
    /// The log index after which the member knows every change.
    pub archivable_after: Option<u64>,
    /// When the response arrived.
    pub at: Instant,
}

impl From<&ProbeResponse> for BackupStatus {
    fn from(answer: &ProbeResponse) -> Self {
        Self {
            capable: answer.can_take_backups,
            is_active: answer.takes_backups,
            is_failing: answer.backups_fail,
            backed_up: answer.backed_up_index,
            archivable_after: answer.archivable_after,
            at: Instant::now(),
        }
    }
}

impl BackupDuty {
    /// Starts without an assignment.
    pub fn new(is_configured: bool) -> Self {
        Self {
            state: Mutex::new(DutyState {
                is_capable: is_configured,
                ..DutyState::default()
            }),
        }
    }

    /// Whether this member should take backups now.
    pub fn is_ours(&self) -> bool {
        let state = self.state.lock();
        let now = Instant::now();
        state.is_capable && !state.is_passing(now) && state.until.is_some_and(|until| now < until)
    }

    /// Passes the duty on if another member still has the changes after the log index `end`, which
    /// this one lacks. Returns whether it has done so, which happens once for each index.
    pub fn pass_on(&self, end: u64) -> bool {
        let mut state = self.state.lock();
        let can_continue = |it: &BackupStatus| {
            it.capable
                && !it.is_failing
                && it.at.elapsed() < REPORT_AGE_MAX
                && it.archivable_after.is_some_and(|after| after <= end)
        };
        let is_new = state.passed.is_none_or(|(index, _)| index != end);
        let passes = is_new && state.answers.values().any(can_continue);
        if passes {
            state.passed = Some((end, Instant::now()));
        }
        passes
    }

    /// Records whether this member is uploading a snapshot.
    pub fn set_uploading(&self, is_uploading: bool) {
        self.state.lock().is_uploading = is_uploading;
    }

    /// Leaves the backups to the other members, until this one restarts.
    pub fn resign(&self) {
        self.state.lock().is_capable = false;
    }

    /// Records whether this member's backups keep failing.
    pub fn set_failing(&self, is_failing: bool) {
        self.state.lock().failed_at = is_failing.then(Instant::now);
    }

    /// Whether another member should be preferred.
    pub fn is_failing(&self) -> bool {
        self.state.lock().is_failing(Instant::now())
    }

    /// Records that the state at a log index can be restored.
    pub fn set_backed_up(&self, index: u64) {
        self.state.lock().backed_up = index;
    }

    /// The highest log index that this member has archived.
    pub fn backed_up(&self) -> u64 {
        self.state.lock().backed_up
    }

    /// The highest log index that another member has archived.
    pub fn backed_up_by_others(&self) -> u64 {
        let state = self.state.lock();
        state
            .answers
            .values()
            .map(|it| it.backed_up)
            .max()
            .unwrap_or(0)
    }

    /// Handles a probe. Returns two flags: whether this member is configured for backups, and
    /// whether it has the backup duty.
    pub fn handle_probe(&self, is_assigned: bool) -> (bool, bool) {
        if is_assigned {
            self.state.lock().until = Some(Instant::now() + ASSIGNMENT_TTL);
        }
        let is_ours = self.is_ours();
        (self.state.lock().is_capable, is_ours)
    }

    /// Records a probe response.
    pub fn answered(&self, id: u64, answer: BackupStatus) {
        self.state.lock().answers.insert(id, answer);
    }

    /// On the leader, chooses the assignee among itself and the followers that have caught up. A
    /// member with wrong data takes no backups. Under an etcd leader, decides only about this
    /// member.
    pub fn assign(&self, member: &Member) {
        let leads = member.leadership.leading_term().is_some();
        let Some(since) = member.leadership.elected_at().filter(|_| leads) else {
            let leader = member.mixed().zip(member.leadership.now().leader);
            let etcd_leads = leader.is_some_and(|(mixed, id)| mixed.runs_etcd(id));
            let mut state = self.state.lock();
            state.chosen = None;
            if etcd_leads {
                state.volunteer(Instant::now(), member.identity.member_id);
            }
            return;
        };
        let (own, now) = (member.identity.member_id, Instant::now());
        let (view, progress) = (member.node.reads().view(), member.node.progress());
        let members = view.members().iter().map(|(id, _)| id.0);
        let mut followers: Vec<u64> = members.filter(|id| *id != own).collect();
        let may_choose = followers.is_empty() || now.duration_since(since) >= REASSIGN_DELAY;
        followers.retain(|id| progress.has_caught_up(*id) && !view.is_diverged(*id));
        let mut state = self.state.lock();
        let own_if_capable = (state.is_capable && !view.is_diverged(own)).then_some(own);
        state.choose(now, may_choose, own_if_capable, &followers);
        if state.chosen.is_some_and(|(id, _)| id == own) {
            state.until = Some(now + ASSIGNMENT_TTL);
        }
    }

    /// Whether this leader has assigned the backups to member `id`.
    pub fn is_assigned_to(&self, id: u64) -> bool {
        let chosen = self.state.lock().chosen;
        chosen.is_some_and(|(chosen, _)| chosen == id)
    }
}

impl DutyState {
    fn is_failing(&self, now: Instant) -> bool {
        let has_failed = |at| now.duration_since(at) < FAILURE_TTL;
        self.failed_at.is_some_and(has_failed) || self.is_passing(now)
    }

    fn is_passing(&self, now: Instant) -> bool {
        self.passed
            .is_some_and(|(_, at)| now.duration_since(at) < PASS_TTL)
    }

    /// Takes or keeps the duty, unless another member is a better candidate. Members rank each other
    /// alike: first those whose backups don't fail, then one that takes them, then the lowest ID.
    fn volunteer(&mut self, now: Instant, own: u64) {
        let is_active = self.until.is_some_and(|until| now < until);
        let rank = (self.is_failing(now), !is_active, own);
        let is_outranked = self.answers.iter().any(|(id, it)| {
            it.capable
                && now.duration_since(it.at) < RESPONSE_AGE_MAX
                && (it.is_failing, !it.is_active, *id) < rank
        });
        self.until = (!is_outranked).then_some(now + ASSIGNMENT_TTL);
    }

    /// Updates the choice of assignee. `own` is this member's ID, or `None` if this member can't
    /// take backups. `may_choose` is false while the previous leader's assignee may still be taking
    /// backups.
    fn choose(&mut self, now: Instant, may_choose: bool, own: Option<u64>, followers: &[u64]) {
        let capable = |id: &u64| {
            let answer = self.answers.get(id);
            answer
                .filter(|answer| answer.capable && now.duration_since(answer.at) < RESPONSE_AGE_MAX)
        };
        let is_failing = |id: &u64| {
            if own == Some(*id) {
                self.is_failing(now)
            } else {
                capable(id).is_some_and(|answer| answer.is_failing)
            }
        };
        let candidates = followers.iter().copied().filter(|id| capable(id).is_some());
        let best = candidates.chain(own).min_by_key(is_failing);
        let successor = best.filter(|id| !is_failing(id));
        if let Some((chosen, renewed_at)) = self.chosen {
            let is_own = own == Some(chosen);
            let stays = match is_own {
                _ if is_failing(&chosen) && successor.is_some() => false,
                true => successor.is_none_or(|id| id == chosen) || self.is_uploading,
                false => followers.contains(&chosen) && capable(&chosen).is_some(),
            };
            if stays {
                self.chosen = Some((chosen, now));
                return;
            }
            if is_own {
                self.until = None;
            } else if !is_failing(&chosen) && now.duration_since(renewed_at) < REASSIGN_DELAY {
                return;
            }
            self.chosen = best.map(|id| (id, now));
            return;
        }
        let is_active = |id: &&u64| capable(id).is_some_and(|answer| answer.is_active);
        let next = match followers.iter().find(is_active) {
            Some(active) => Some(*active),
            None if may_choose => best,
            None => None,
        };
        self.chosen = next.map(|id| (id, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: u64 = 9;

    /// A leader with two followers and a simulated clock.
    struct Leader {
        state: DutyState,
        now: Instant,
        failing: Vec<u64>,
    }

    impl Leader {
        fn new() -> Self {
            Self {
                state: DutyState::default(),
                now: Instant::now(),
                failing: Vec::new(),
            }
        }

        /// Runs a round of probes with responses from `answering`. Returns the assignee.
        fn round(&mut self, may_choose: bool, answering: &[(u64, bool)]) -> Option<u64> {
            self.now += Duration::from_secs(2);
            for (id, is_active) in answering {
                let answer = BackupStatus {
                    capable: true,
                    is_active: *is_active,
                    is_failing: self.failing.contains(id),
                    backed_up: 0,
                    archivable_after: None,
                    at: self.now,
                };
                self.state.answers.insert(*id, answer);
            }
            let now = self.now;
            self.state.choose(now, may_choose, Some(OWN), &[1, 2]);
            self.state.chosen.map(|(id, _)| id)
        }
    }

    #[test]
    fn follower_takes_backups_until_it_stops_answering() {
        let mut leader = Leader::new();
        let both = [(1, false), (2, false)];
        assert_eq!(leader.round(false, &both), None);
        assert_eq!(leader.round(true, &both), Some(1));
        assert_eq!(leader.round(true, &both), Some(1));
        // Member 1 stops answering, but may take backups until its assignment expires.
        let mut rounds = 0;
        while leader.round(true, &both[1..]) == Some(1) {
            rounds += 1;
        }
        assert!((6..=8).contains(&rounds), "{rounds}");
        assert_eq!(leader.round(true, &both), Some(2));
    }

    #[test]
    fn a_new_leader_keeps_the_member_that_takes_backups() {
        let mut leader = Leader::new();
        let chosen = leader.round(false, &[(1, false), (2, true)]);
        assert_eq!(chosen, Some(2));
    }

    #[test]
    fn leader_takes_backups_only_if_no_follower_can() {
        let mut leader = Leader::new();
        assert_eq!(leader.round(true, &[]), Some(OWN));
        leader.state.is_uploading = true;
        assert_eq!(leader.round(true, &[(2, false)]), Some(OWN));
        leader.state.is_uploading = false;
        assert_eq!(leader.round(true, &[(2, false)]), Some(2));
    }

    #[test]
    fn a_failing_member_is_replaced_unless_all_fail() {
        let mut leader = Leader::new();
        let both = [(1, false), (2, false)];
        for expected in [1, 2, OWN] {
            assert_eq!(leader.round(true, &both), Some(expected));
            leader.failing.push(expected);
        }
        leader.state.failed_at = Some(leader.now);
        assert_eq!(leader.round(true, &both), Some(OWN));
        leader.failing = vec![1];
        assert_eq!(leader.round(true, &both), Some(2));
    }

    #[test]
    fn under_an_etcd_leader_the_best_candidate_volunteers() {
        let now = Instant::now();
        let idle = BackupStatus {
            capable: true,
            is_active: false,
            is_failing: false,
            backed_up: 0,
            archivable_after: None,
            at: now,
        };
        let active = BackupStatus {
            is_active: true,
            ..idle
        };
        let failing = BackupStatus {
            is_failing: true,
            ..active
        };
        let etcd = BackupStatus {
            capable: false,
            ..idle
        };
        for (id, other, expected) in [
            (OWN - 1, idle, false),
            (OWN + 1, idle, true),
            (OWN + 1, active, false),
            (OWN - 1, failing, true),
            (OWN - 1, etcd, true),
        ] {
            let mut state = DutyState::default();
            state.answers.insert(id, other);
            state.volunteer(now, OWN);
            assert_eq!(state.until.is_some(), expected, "{id}: {other:?}");
            state.volunteer(now + RESPONSE_AGE_MAX, OWN);
            assert!(state.until.is_some(), "the other member is silent");
        }
    }

    #[test]
    fn assignment_expires_unless_renewed() {
        let duty = BackupDuty::new(true);
        assert_eq!(duty.handle_probe(false), (true, false));
        assert_eq!(duty.handle_probe(true), (true, true));
        duty.state.lock().until = Some(Instant::now());
        assert!(!duty.is_ours());
        assert_eq!(BackupDuty::new(false).handle_probe(true), (false, false));
    }

    #[test]
    fn the_duty_is_passed_once_to_a_member_that_has_the_missing_changes() {
        let duty = BackupDuty::new(true);
        duty.handle_probe(true);
        let other = BackupStatus {
            capable: true,
            is_active: false,
            is_failing: false,
            backed_up: 0,
            archivable_after: Some(10),
            at: Instant::now(),
        };
        duty.answered(1, other);
        assert!(!duty.pass_on(9) && !duty.is_failing());
        assert!(duty.pass_on(10) && duty.is_failing() && !duty.is_ours());
        assert!(!duty.pass_on(10));
    }
}
