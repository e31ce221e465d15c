//! The world: members, clients and the network between them. Everything runs on one thread, and
//! time advances in fixed steps.

use crate::{
    chance::Chance,
    clients::Client,
    host,
    invariants::{
        Checked, acknowledged::Acknowledged, committed::Committed, completeness, digests::Digests,
        durable, history::History, hold, leaders::Leaders, linearizable::Linearizable, quorum,
        revisions::Revisions, votes::Votes,
    },
    member::{Member, Members},
    net::{Claim, Net},
    older::{Counts, Older},
    plan::{Plan, Wire},
    replacement::Replacement,
    scenarios::Scenario,
    trace::{Trace, Verbosity},
};
use std::{collections::BTreeMap, sync::atomic::Ordering};

/// The length of a step, in microseconds.
pub const STEP: u64 = 5000;
const REPLACED_WITHIN: u64 = 30_000_000;

pub struct World {
    /// Replaces the random faults.
    scenario: Option<&'static Scenario>,
    pub plan: Plan,
    pub chance: Chance,
    pub now: u64,
    pub net: Net,
    pub members: Members,
    pub clients: Vec<Client>,
    /// If set, clients make no new requests.
    pub quiet: bool,
    /// The time at which each stopped member will be restarted.
    pub starts: BTreeMap<u64, u64>,
    /// When each removed member is stopped, unless it learns of its removal earlier.
    pub removals: BTreeMap<u64, u64>,
    pub highest_id: u64,
    /// The member that runs on an older copy of its data.
    pub older: Option<Older>,
    pub copies: Counts,
    pub replacement: Option<Replacement>,
    /// When a membership change was last requested.
    pub changed_at: u64,
    pub is_calm: bool,
    /// Members that are shutting down gracefully, and their deadlines.
    pub stopping: BTreeMap<u64, u64>,
    pub next_fault_at: u64,
    pub answers: u64,
    pub linearizable: Linearizable,
    pub acknowledged: Acknowledged,
    leaders: Leaders,
    pub committed: Committed,
    digests: Digests,
    history: History,
    revisions: Revisions,
    votes: Votes,
}

/// The result of a run.
pub struct Outcome {
    /// The hash of the run's trace. The fields below count the run's events and messages.
    pub trace: u64,
    pub events: u64,
    pub messages: u64,
    pub answers: u64,
    pub entries: usize,
    /// The first violation of an invariant, if any.
    pub violation: Option<String>,
}

impl World {
    pub fn new(seed: u64, scenario: Option<&'static Scenario>, verbosity: Verbosity) -> Self {
        let mut chance = Chance::new(seed);
        let plan = match scenario {
            Some(scenario) => Plan::scripted(scenario.priorities, seed, &mut chance),
            None => Plan::of(seed, &mut chance),
        };
        let net = Net::new(chance.fork(), plan.wire.clone(), Trace::new(verbosity));
        net.with(|inner| inner.note(format_args!("seed {seed}: {plan:?}")));
        let founders: Vec<u64> = (1..=plan.members).collect();
        let skew = |chance: &mut Chance| chance.between(1000 - plan.skew, 1000 + plan.skew + 1);
        let members = founders
            .iter()
            .map(|id| (*id, Member::new(*id, &founders, skew(&mut chance))));
        let members: Members = members.collect();
        let clients = (0..plan.clients)
            .map(|number| Client::new(number, chance.fork()))
            .collect();
        Self {
            scenario,
            now: 0,
            net,
            clients,
            quiet: false,
            starts: founders.iter().map(|id| (*id, 0)).collect(),
            stopping: BTreeMap::new(),
            removals: BTreeMap::new(),
            highest_id: plan.members,
            older: None,
            replacement: None,
            copies: Counts::default(),
            changed_at: 0,
            is_calm: false,
            next_fault_at: plan.faults_every,
            answers: 0,
            linearizable: Linearizable::default(),
            acknowledged: Acknowledged::default(),
            leaders: Leaders::default(),
            committed: Committed::default(),
            digests: Digests::default(),
            history: History::default(),
            revisions: Revisions::default(),
            votes: Votes::default(),
            members,
            chance,
            plan,
        }
    }

    pub fn note(&self, event: std::fmt::Arguments<'_>) {
        self.net.with(|inner| inner.note(event));
    }

    /// Runs the seed.
    pub fn run(mut self) -> Outcome {
        let checked = self.faults_phase().and_then(|()| self.calm_phase());
        if let Err(violation) = &checked {
            self.note(format_args!("WRONG: {violation}"));
        }
        let copies = self.copies;
        self.note(format_args!("{copies:?}"));
        let (written, refused, unknown) = self.acknowledged.counts();
        self.note(format_args!(
            "{written} written, {refused} refused, {unknown} unknown"
        ));
        let entries = self.committed.entries().len();
        let (trace, events, messages) = self.net.with(|inner| {
            let (trace, events) = inner.trace.sum();
            (trace, events, inner.delivered)
        });
        let answers = self.answers;
        // End the processes as in a power cut.
        for id in self.members.keys().copied().collect::<Vec<_>>() {
            self.crash(id);
        }
        Outcome {
            trace,
            events,
            messages,
            answers,
            entries,
            violation: checked.err(),
        }
    }

    fn faults_phase(&mut self) -> Checked {
        if let Some(scenario) = self.scenario {
            return (scenario.script)(self);
        }
        if let Some(weather) = self.plan.weather {
            self.weather_phase(weather)?;
        }
        while self.now < self.plan.faults_for || self.older.is_some() {
            self.inject_faults()?;
            self.step()?;
        }
        Ok(())
    }

    /// Runs without further faults. Within ten election timeouts, the cluster must make progress
    /// and all members must reach the same state.
    fn calm_phase(&mut self) -> Checked {
        self.note(format_args!("calm"));
        self.net.heal(Wire {
            delay_min: 0,
            delay_max: 2000,
            lost: 0,
            twice: 0,
            breaks: 0,
            late_resets: 0,
        });
        self.is_calm = true;
        self.plan.crash_at_votes = 0;
        self.plan.disk.calm.store(true, Ordering::Relaxed);
        for member in self.members.values_mut() {
            member.paused_until = 0;
        }
        let down: Vec<u64> = self
            .members
            .values()
            .filter(|member| member.process.is_none())
            .map(|member| member.id)
            .collect();
        for id in down {
            self.starts.insert(id, self.now);
        }
        self.finish_replacement()?;
        let election = self.plan.election_ms * 1000;
        let begun = self.now;
        let deadline = begun + 10 * election;
        let before = self.committed.entries().len();
        let writes = self.acknowledged.counts().0;
        while self.now < deadline {
            self.start_due()?;
            self.quiet = self.now > begun + 7 * election;
            self.step()?;
            let idle = self.clients.iter().all(Client::is_idle);
            if self.quiet && idle && self.are_equal() {
                break;
            }
        }
        if self.acknowledged.counts().0 <= writes || self.committed.entries().len() <= before {
            return Err("no progress within ten election timeouts after the last fault".into());
        }
        if !self.are_equal() {
            let states: Vec<_> = self
                .members
                .values()
                .map(|member| {
                    let view = member.node().map(|node| node.reads().view());
                    (
                        member.id,
                        view.map(|view| (view.applied(), view.state_digest())),
                    )
                })
                .collect();
            return Err(format!(
                "members are not equal ten election timeouts after the last fault: {states:?}"
            ));
        }
        self.acknowledged.check(&self.history)?;
        self.linearizable.check(&self.history)
    }

    fn finish_replacement(&mut self) -> Checked {
        let deadline = self.now + REPLACED_WITHIN;
        while self.replacement.is_some() {
            if self.now > deadline {
                return Err("lost members are not replaced 30 s after the last fault".into());
            }
            self.start_due()?;
            self.step()?;
        }
        Ok(())
    }

    fn are_equal(&self) -> bool {
        let Some(membership) = self.committed.membership() else {
            return false;
        };
        let mut states = membership.nodes().map(|(id, _)| {
            let view = self.members.get(id)?.node()?.reads().view();
            Some((view.applied()?, view.state_digest()))
        });
        let Some(Some(first)) = states.next() else {
            return false;
        };
        let all = self.committed.entries().len() as u64;
        first.0.index + 1 == all && states.all(|state| state == Some(first))
    }

    /// Starts a member.
    pub fn start(&mut self, id: u64) -> Checked {
        self.starts.remove(&id);
        if self.replacement.as_ref().is_some_and(|it| it.is_lost(id)) {
            return Ok(());
        }
        self.note(format_args!("member {id} starts"));
        let chance = self.chance.fork();
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        member.start(&self.plan, &self.net, chance)?;
        durable::check(member, &self.committed)?;
        match &self.older {
            Some(older) if older.id == id => Ok(()),
            _ => self.votes.check(member),
        }
    }

    /// Advances everything by one step.
    pub fn step(&mut self) -> Checked {
        self.now += STEP;
        host::set_time(self.now);
        self.net.deliver(self.now);
        let now = self.now;
        for member in self.members.values_mut() {
            if member.paused_until <= now {
                member.step(STEP);
            }
            if let Some(node) = member.opened()?
                && let Some(runtime) = member.runtime()
            {
                self.net.host(member.id, runtime, node.endpoint().clone());
            }
        }
        self.finish_stopping();
        self.check_claims()?;
        self.observe()?;
        self.follow_membership()?;
        self.follow_replacement()?;
        self.serve_clients()
    }

    /// Picks the speed of a member's clock, in thousandths of the world's clock.
    pub fn clock_rate(&mut self) -> u64 {
        let skew = self.plan.skew;
        self.chance.between(1000 - skew, 1000 + skew + 1)
    }

    /// Checks the leadership claims and votes that members have sent over the network.
    fn check_claims(&mut self) -> Checked {
        for event in self.net.take_claims() {
            match event {
                Claim::Leads { member, term } => self.lead(member, term)?,
                Claim::Granted { member, term, node } => {
                    self.note(format_args!(
                        "member {member} votes for {node} in term {term}"
                    ));
                    self.votes.granted(member, term, node)?;
                    if self.older.is_none() && self.chance.permille(self.plan.crash_at_votes) {
                        self.crash(member);
                    }
                }
            }
        }
        Ok(())
    }

    fn lead(&mut self, member: u64, term: u64) -> Checked {
        if self.leaders.leads(member, term)? {
            self.note(format_args!("member {member} leads term {term}"));
            if let Some(member) = self.members.get(&member) {
                completeness::check(member, term, &self.committed)?;
            }
        }
        Ok(())
    }

    /// Checks the state that members publish.
    fn observe(&mut self) -> Checked {
        for member in self.members.values() {
            if let Some(fault) = member.faults().first() {
                if self.may_end(member) {
                    continue;
                }
                return Err(format!("member {}: {fault}", member.id));
            }
            let Some(node) = member.node() else { continue };
            let fresh = self.committed.observe(member)?;
            quorum::check(&self.members, &self.committed, fresh)?;
            let view = node.reads().view();
            self.digests.observe(member.id, &view)?;
            self.revisions
                .observe(member.id, member.incarnation, view.revision())?;
            self.history.observe(member.id, member.incarnation, &view)?;
            let status = *node.leadership().borrow();
            if status.leads {
                self.leaders.reported(member.id, status.term)?;
            }
            if self.plan.has_lease_calls {
                node.is_within_hold(status.term);
            }
            hold::check(member.id, node, &self.leaders)?;
        }
        Ok(())
    }
}
