//! Scripted runs, which check who leads: after a loss of the quorum, after shutdowns, and with
//! leader priorities. The election timeout is one second.

use crate::{
    invariants::Checked,
    member::{MOVE_LEADER_HOLD_SECS, Stuck},
    script::SECOND,
    world::World,
};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

/// A transfer takes less than this, and an election takes longer.
const TRANSFER: u64 = 350_000;

/// The time until a preferred member leads, if it has lost the leadership at most once before.
const PREFERRED: u64 = 25 * SECOND;

/// Long enough for two attempts to transfer leadership to a preferred member.
const LONG: u64 = 45 * SECOND;

/// A script, and the cluster that it runs on.
pub struct Scenario {
    pub name: &'static str,
    /// The priorities of the members 1, 2 and so on.
    pub priorities: &'static [i64],
    pub script: fn(&mut World) -> Checked,
}

macro_rules! scenarios {
    ($($script:ident: $priorities:expr,)*) => {
        &[$(Scenario { name: stringify!($script), priorities: &$priorities, script: $script }),*]
    };
}
pub(crate) use scenarios;

pub static ALL: &[Scenario] = scenarios! {
    minority: [0; 5],
    longest_log_without_quorum: [0; 3],
    short_pauses: [0; 3],
    deaf_leader: [0; 3],
    late_vote: [0; 3],
    distant_followers: [0; 3],
    drain: [0; 5],
    successor_has_crashed: [0, 0, 0, 1, 2],
    successor_is_stopping: [0, 1, 2],
    equal_priorities: [4; 3],
    highest_priority: [0, 1, 2],
    low_priority_if_needed: [-1, 0, 0],
    preferred_restarts: [0, 0, 1],
    preferred_crashes_as_leader: [0, 0, 1],
    preferred_has_stalled_log: [0, 0, 1],
    preferred_has_stalled_store: [0, 0, 1],
    preferred_reaches_no_quorum: [0, 0, 0, 0, 1],
    move_leader: [0, 0, 1],
    move_leader_while_another_wins: [0; 5],
};

pub fn named(name: &str) -> &'static Scenario {
    let found = ALL
        .iter()
        .chain(crate::failover::ALL)
        .find(|scenario| scenario.name == name);
    found.expect("the scenario exists")
}

/// A leader and a follower without a quorum both report that there is no leader, and keep doing so.
fn minority(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    (3..=5).for_each(|id| world.kill(id));
    // etcd takes two to four election timeouts.
    world.run_for(7 * SECOND / 2)?;
    let knows_leader = |world: &World| {
        let mut nodes = world.members.values().filter_map(|member| member.node());
        nodes.any(|node| node.status().leadership.leader.is_some())
    };
    if world.run_until(15 * SECOND, knows_leader)? {
        return Err("a member reports a leader without a quorum".into());
    }
    world.start(3)?;
    world.expect_leader(&[1, 2, 3], 4 * SECOND)
}

/// A leader that has stepped down campaigns, because no other running member can win.
fn longest_log_without_quorum(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.kill(2);
    world.run_for(3 * SECOND)?;
    world.kill(3);
    world.run_for(5 * SECOND)?;
    world.start(2)?;
    world.expect_leader(&[1], 3 * SECOND)
}

/// Neither a pause of the leader nor a longer one of all followers costs an election.
fn short_pauses(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    for (paused, time) in [(1..=1, 8 * SECOND / 10), (2..=3, 12 * SECOND / 10)] {
        for (_, member) in world.members.range_mut(paused) {
            member.paused_until = world.now + time;
        }
        world.expect_no_change(4 * SECOND)?;
    }
    Ok(())
}

/// A leader that gets no responses stops sending, so that its followers can elect another.
fn deaf_leader(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.net.with(|inner| inner.cut.extend([(2, 1), (3, 1)]));
    world.expect_leader(&[2, 3], 7 * SECOND / 2)
}

/// A vote counts although its sync takes several election timeouts.
fn late_vote(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.quiet = true;
    world.run_for(SECOND)?;
    let term = |world: &World| world.members[&2].node().map_or(0, |node| node.term());
    let before = term(world);
    // The stall hits the voter, which has the second turn.
    let voter = if before.is_multiple_of(2) { 3 } else { 2 };
    world.members[&voter]
        .stuck
        .log
        .store(5000, Ordering::Relaxed);
    world.kill(1);
    world.expect_leader(&[2, 3], 6 * SECOND)?;
    match term(world) - before {
        1 => Ok(()),
        terms => Err(format!("the election took {terms} terms")),
    }
}

/// An idle leader stays while its heartbeats are answered, even after 0.85 election timeouts, and
/// hands over when it stops.
fn distant_followers(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.quiet = true;
    world.net.with(|inner| inner.wire.delay_min = 425_000);
    world.expect_no_change(10 * SECOND)?;
    world.shut_down(1);
    world.expect_leader(&[2, 3], 6 * SECOND)?;
    world.kill(1);
    Ok(())
}

/// The second leader doesn't choose the first, which responded a moment ago.
fn drain(world: &mut World) -> Checked {
    world.begin_with_leader(5)?;
    world.quiet = true;
    world.shut_down(5);
    let mut others = vec![1, 2, 3, 4];
    world.expect_leader(&others, TRANSFER)?;
    world.run_for(SECOND / 5)?;
    world.kill(5);
    let second = world.leader().ok_or("the second leader is lost")?;
    others.retain(|id| *id != second);
    world.shut_down(second);
    world.expect_leader(&others, TRANSFER)?;
    world.kill(second);
    Ok(())
}

fn successor_has_crashed(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.kill(5);
    world.shut_down(1);
    world.expect_leader(&[4], TRANSFER)?;
    world.kill(1);
    Ok(())
}

fn successor_is_stopping(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.call(3, |node| async move { node.announce_shutdown() });
    world.shut_down(1);
    world.expect_leader(&[2], TRANSFER)?;
    world.kill(1);
    Ok(())
}

fn equal_priorities(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.expect_no_change(LONG)
}

fn highest_priority(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.expect_no_change(4 * SECOND)?;
    // If member 3 has led before, member 2 is due earlier and leads in between.
    world.expect_leader(&[3], LONG)?;
    world.expect_no_change(LONG)?;
    world.kill(3);
    world.expect_leader(&[2], PREFERRED)
}

/// The member with the lowest priority leads while only it has all entries.
fn low_priority_if_needed(world: &mut World) -> Checked {
    world.begin_with_leader(2)?;
    world.kill(3);
    world.run_for(3 * SECOND)?;
    world.kill(2);
    world.start(3)?;
    world.expect_leader(&[1], 4 * SECOND)?;
    world.expect_leader(&[3], PREFERRED)
}

/// The restarts are too quick for the leader to miss a heartbeat's response for long.
fn preferred_restarts(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    for _ in 0..6 {
        world.kill(3);
        world.start(3)?;
        world.expect_no_change(8 * SECOND)?;
    }
    world.expect_leader(&[3], PREFERRED)
}

/// The member gets the leadership after 10, 20, 40 and 80 seconds.
fn preferred_crashes_as_leader(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    let (end, mut terms) = (world.now + 140 * SECOND, 0);
    while world.run_until(end.saturating_sub(world.now), |it| it.leader() == Some(3))? {
        terms += 1;
        world.kill(3);
        world.expect_leader(&[1, 2], 4 * SECOND)?;
        world.start(3)?;
    }
    match terms {
        2 | 3 => Ok(()),
        _ => Err(format!("the crashing member led {terms} times")),
    }
}

fn preferred_has_stalled_log(world: &mut World) -> Checked {
    preferred_stalls(world, |stuck| &stuck.log)
}

fn preferred_has_stalled_store(world: &mut World) -> Checked {
    preferred_stalls(world, |stuck| &stuck.state)
}

fn preferred_stalls(world: &mut World, disk: fn(&Stuck) -> &AtomicU64) -> Checked {
    world.begin_with_leader(1)?;
    disk(&world.members[&3].stuck).store(LONG / 1000, Ordering::Relaxed);
    world.expect_no_change(LONG)?;
    world.expect_leader(&[3], PREFERRED + 10 * SECOND)
}

/// The preferred member is healthy and has caught up, but reaches only the leader.
fn preferred_reaches_no_quorum(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.partition(&[2, 3, 4, 5], |id| id == 5);
    world.expect_no_change(LONG)?;
    world.net.heal(world.plan.wire.clone());
    world.expect_leader(&[5], PREFERRED)
}

/// A client's choice holds for the configured time, which a second call extends.
fn move_leader(world: &mut World) -> Checked {
    let hold = MOVE_LEADER_HOLD_SECS * SECOND;
    world.begin_with_leader(3)?;
    for leader in [3, 1] {
        world.call(leader, |node| async move {
            node.transfer_leader(1).await.unwrap();
        });
        world.expect_leader(&[1], TRANSFER)?;
        world.expect_no_change(hold)?;
    }
    world.expect_leader(&[3], PREFERRED)
}

/// A client that has asked for a dead member isn't told that it leads.
fn move_leader_while_another_wins(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.kill(2);
    let has_moved = Arc::new(OnceLock::new());
    let answer = has_moved.clone();
    world.call(1, |node| async move {
        answer.set(node.transfer_leader(2).await.is_ok()).unwrap();
    });
    world.run_for(SECOND / 10)?;
    world.partition(&[1, 2, 3, 4, 5], |id| id == 1);
    world.expect_leader(&[3, 4, 5], 10 * SECOND)?;
    world.net.heal(world.plan.wire.clone());
    world.run_until(15 * SECOND, |_| has_moved.get().is_some())?;
    match has_moved.get() {
        Some(false) => Ok(()),
        other => Err(format!("the answer to the transfer is {other:?}")),
    }
}
