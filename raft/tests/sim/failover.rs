//! Scripted runs of early elections. The election timeout is one second.

use crate::{
    invariants::Checked,
    scenarios::{Scenario, scenarios},
    script::SECOND,
    world::World,
};

/// Each message and each sync may take 10 ms here. The election timer takes a second at least.
const EARLY: u64 = SECOND / 3;

pub static ALL: &[Scenario] = scenarios! {
    crash_of_three: [0; 3],
    crash_of_five: [0; 5],
    crash_with_a_dead_follower: [0; 5],
    crash_with_a_lagging_follower: [0; 5],
    restart_at_once: [0; 3],
    resets: [0; 3],
    rejected_by_a_minority: [0; 5],
    heard_by_one: [0; 5],
    rejected_by_all: [0; 3],
    rejected_with_long_holds: [0; 3],
};

/// Requires that another member than 1 leads the next term soon after `fault`.
fn expect_successor(
    world: &mut World,
    limit: u64,
    fault: impl FnOnce(&mut World) -> Checked,
) -> Checked {
    let (leader, term) = world.leading().ok_or("there is no leader")?;
    fault(world)?;
    let others: Vec<u64> = world
        .members
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect();
    world.expect_leader(&others, limit)?;
    match world.leading() {
        Some((_, next)) if next == term + 1 => Ok(()),
        next => Err(format!("{next:?} follows term {term}")),
    }
}

fn kill_leader(world: &mut World) -> Checked {
    let leader = world.leader().ok_or("there is no leader")?;
    world.kill(leader);
    Ok(())
}

fn reject(world: &mut World, members: &[u64], time: u64) -> Checked {
    let (leader, until) = (
        world.leader().ok_or("there is no leader")?,
        world.now + time,
    );
    for member in members.iter().filter(|id| **id != leader) {
        world.net.with(|inner| inner.reject(leader, *member, until));
    }
    Ok(())
}

fn crash_of_three(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    for _ in 0..4 {
        let leader = world.leader().ok_or("there is no leader")?;
        expect_successor(world, EARLY, kill_leader)?;
        world.start(leader)?;
        world.run_for(2 * SECOND)?;
    }
    Ok(())
}

fn crash_of_five(world: &mut World) -> Checked {
    crash_of_three(world)
}

fn crash_with_a_dead_follower(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    expect_successor(world, EARLY, kill_leader)?;
    world.run_for(SECOND)?;
    expect_successor(world, EARLY, kill_leader)
}

/// Whatever the order of the voters is, a member with all entries wins.
fn crash_with_a_lagging_follower(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.net.with(|inner| inner.cut.extend([(1, 2), (1, 3)]));
    world.plan.think_max = 1000;
    world.run_for(SECOND * 6 / 10)?;
    expect_successor(world, EARLY, kill_leader)
}

/// The port is open again before the followers have decided.
fn restart_at_once(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    expect_successor(world, EARLY, |world| {
        world.kill(1);
        world.start(1)
    })
}

fn resets(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    for _ in 0..5 {
        world.net.with(|inner| [2, 3].map(|id| inner.reset(1, id)));
        world.expect_no_change(SECOND / 2)?;
    }
    Ok(())
}

/// The other two followers get no heartbeats for a while, so they don't object.
fn rejected_by_a_minority(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    let until = world.now + SECOND * 8 / 10;
    world
        .net
        .with(|inner| inner.clogs.extend([((1, 4), until), ((1, 5), until)]));
    world.run_for(SECOND * 55 / 100)?;
    reject(world, &[2, 3], 2 * SECOND)?;
    world.expect_no_change(4 * SECOND)
}

/// Three of five are a quorum, but the fourth still hears the leader.
fn heard_by_one(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    reject(world, &[2, 3, 4], SECOND / 2)?;
    world.expect_no_change(4 * SECOND)
}

/// The leader looks dead and is replaced while it gets lease calls, but only once in a minute.
fn rejected_by_all(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    world.plan.has_lease_calls = true;
    expect_successor(world, EARLY, |world| reject(world, &[1, 2, 3], SECOND / 2))?;
    world.run_for(2 * SECOND)?;
    reject(world, &[1, 2, 3], SECOND / 2)?;
    world.expect_no_change(4 * SECOND)
}

/// Slow answers lengthen one follower's hold beyond the time that an election takes. Then the leader
/// hears nothing more.
fn rejected_with_long_holds(world: &mut World) -> Checked {
    world.begin_with_leader(1)?;
    for (leader, slow) in [(1, 2), (1, 3)] {
        if world.leader() != Some(leader) {
            // The followers distrust their evidence for a minute.
            world.run_for(60 * SECOND)?;
            world.begin_with_leader(leader)?;
        }
        world
            .net
            .with(|inner| inner.slow.insert((slow, leader), SECOND / 4));
        world.run_for(2 * SECOND)?;
        expect_successor(world, 2 * SECOND, |world| {
            world.net.with(|inner| inner.cut.extend([(2, 1), (3, 1)]));
            reject(world, &[2, 3], SECOND)
        })?;
        world.run_for(SECOND / 2)?;
        world.net.heal(world.plan.wire.clone());
    }
    Ok(())
}
