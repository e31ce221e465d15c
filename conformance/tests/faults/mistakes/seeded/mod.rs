//! Draws operators' mistakes beside a cluster under load. The members that a mistake leaves alone
//! must keep accepting writes, and each acknowledged write must stay on some disk.

mod draw;
mod site;

use super::steps;
use draw::{Disaster, Draw, Mistake, Usage, WrongData};
use site::{STANDBY, Site, VOTERS};
use std::fs;
use sternpost_conformance::cluster::START_LIMIT;
use sternpost_conformance::{seeds, wait};

/// The load has written more than this before a disaster.
const LOGGED_BYTES_MIN: usize = 4096;

#[test]
fn no_mistake_with_a_copy_stops_the_majority_or_loses_a_write() {
    seeds("1-2", "1-100").run_each(1, |seed| {
        let draw = Draw::of(seed);
        println!("seed {seed}: {draw:?}");
        let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
        runtime.block_on(run(&draw));
    });
}

async fn run(draw: &Draw) {
    let mut site = Site::start(draw).await;
    for mistake in &draw.mistakes {
        println!("{mistake:?}");
        match *mistake {
            Mistake::Elsewhere {
                member,
                usage,
                owner_runs,
            } => use_copy_elsewhere(&mut site, member, usage, owner_runs).await,
            Mistake::ClonedMajority { spared } => clone_majority(&mut site, spared).await,
            Mistake::InPlace { member, data } => start_on(&mut site, member, data).await,
        }
        site.wait_all_serve().await;
    }
    println!("{:?}", draw.disaster);
    let intact = match draw.disaster {
        Disaster::DamagedFile { member, place } => damage_file(&mut site, member, place).await,
        Disaster::DamagedLog { member, place } => damage_log(&mut site, member, place).await,
        Disaster::ForcedInPlace { member } => {
            return force_in_place(&mut site, member).await;
        }
        Disaster::DamagedLeader => damage_leader(&mut site).await,
        Disaster::RevertedVoters => revert_voters(&mut site).await,
    };
    site.assert_nothing_lost(intact).await;
}

async fn use_copy_elsewhere(site: &mut Site, member: usize, usage: Usage, owner_runs: bool) {
    let copy = site.copy(member);
    site.outdate_copies().await;
    if !owner_runs {
        site.cluster.kill(member);
    }
    let stranger = site.start_elsewhere(member, &copy, usage);
    site.assert_serving_without((!owner_runs).then_some(member))
        .await;
    drop(stranger);
    if owner_runs {
        return;
    }
    site.cluster.spawn(member);
    // The copy may have taken the member's place, as after a move. Then it has the newest data.
    if usage == Usage::Started && !catches_up(site, member) {
        site.take_data(member);
        site.put_data(member, &copy);
        site.cluster.spawn(member);
    }
}

/// One process must be left of each member, and the load must keep every write of the clones.
async fn clone_majority(site: &mut Site, spared: usize) {
    let copies = [1, 2].map(|nth| (spared + nth) % VOTERS);
    site.cluster.kill_all();
    let clones = copies.map(|member| site.start_clone(member));
    (0..site.cluster.size()).for_each(|nth| site.cluster.spawn(nth));
    site.assert_serving_only(spared).await;
    for (member, (clone, data)) in copies.into_iter().zip(clones) {
        wait::until("one of the two exits", START_LIMIT, || {
            (clone.has_ended() || site.cluster.member(member).has_ended()).then_some(())
        });
        let original_runs = catches_up(site, member);
        drop(clone);
        // A clone that has voted first, or has the longer log, has taken the member's place, as after a move.
        if !original_runs {
            site.take_data(member);
            site.put_data(member, &data);
            site.cluster.spawn(member);
        }
    }
}

/// Waits until a member serves or has exited, and returns whether it serves.
fn catches_up(site: &Site, member: usize) -> bool {
    wait::until("the member exits or catches up", START_LIMIT, || {
        let member = site.cluster.member(member);
        let has_ended = member.has_ended();
        (has_ended || member.is_healthy()).then_some(!has_ended)
    })
}

/// Starts a member on the wrong data. Then gives it its own data back.
async fn start_on(site: &mut Site, member: usize, data: WrongData) {
    let copy = site.copy(member);
    site.outdate_copies().await;
    let own = site.take_data(member);
    match data {
        WrongData::Older => site.put_data(member, &copy),
        WrongData::Restored => site.restore_in_place(member, &copy),
        WrongData::Empty => {}
    }
    site.spawn_and_wait(member);
    site.assert_serving_without(Some(member)).await;
    // If no voter remembers what the member had acknowledged, it catches up.
    let has_caught_up = data == WrongData::Older && catches_up(site, member);
    if !has_caught_up {
        site.take_data(member);
        site.put_data(member, &own);
        site.cluster.spawn(member);
    }
}

/// Returns a member with intact data, like the next three functions.
async fn damage_file(site: &mut Site, member: usize, place: usize) -> usize {
    site.cluster.stop(member);
    let files = [".sst", "MANIFEST"].map(|it| steps::store_files(&site.cluster, member, it));
    let files = files.concat();
    let file = &files[place % files.len()];
    let bytes = file.metadata().expect("it was just listed").len();
    steps::flip_bit(file, place / files.len() % bytes as usize);
    site.spawn_and_wait(member);
    site.assert_serving_without(Some(member)).await;
    (member + 1) % VOTERS
}

async fn damage_log(site: &mut Site, member: usize, place: usize) -> usize {
    site.cluster.kill(member);
    let files = fs::read_dir(site.cluster.member(member).wal_dir()).expect("the log is ours");
    let files = files.flatten().map(|it| it.path());
    let oldest = files
        .filter(|it| it.extension() == Some("log".as_ref()))
        .min();
    steps::flip_bit(&oldest.expect("a log has a file"), place % LOGGED_BYTES_MIN);
    site.spawn_and_wait(member);
    site.assert_serving_without(Some(member)).await;
    (member + 1) % VOTERS
}

async fn damage_leader(site: &mut Site) -> usize {
    let leader = site.cluster.wait_leader().await;
    let behind = (leader + 1) % VOTERS;
    site.cluster.kill(behind);
    steps::damage_large_value(&site.cluster, leader).await;
    steps::purge_log(&site.cluster, leader).await;
    site.cluster.spawn(behind);
    site.assert_serving_without(Some(leader)).await;
    steps::assert_large_value_is_intact(&site.cluster, behind).await;
    behind
}

/// Afterwards, only the standby's disk has the writes between the copies and the revert.
async fn revert_voters(site: &mut Site) -> usize {
    let copies = [0, 1, 2].map(|voter| site.copy(voter));
    site.wait_all_serve().await;
    let reverted_writes = site.stop_load().await;
    let leader = site.cluster.wait_leader().await;
    site.cluster
        .wait_caught_up(STANDBY, leader, START_LIMIT)
        .await;
    site.cluster.stop(STANDBY);
    site.cluster.kill_all();
    for (voter, copy) in copies.iter().enumerate() {
        site.take_data(voter);
        site.put_data(voter, copy);
    }
    (0..VOTERS).for_each(|voter| site.cluster.spawn(voter));
    site.start_load("after");
    site.outdate_copies().await;
    site.spawn_and_wait(STANDBY);
    site.assert_serving_without(None).await;
    let disk = site.take_data(STANDBY);
    site.assert_disk_has(STANDBY, &disk, reverted_writes).await;
    0
}

/// Afterwards, only the disks of the removed members have the writes since the copy.
async fn force_in_place(site: &mut Site, member: usize) {
    let copy = site.copy(member);
    site.outdate_copies().await;
    let acknowledged = site.stop_load().await;
    let witness = (member + 1) % VOTERS;
    steps::get(&site.cluster, witness, "any key").await;
    site.take_data(member);
    site.put_data(member, &copy);
    site.cluster.kill_all();
    site.spawn_forced(member);
    assert!(catches_up(site, member));
    site.cluster.spawn(witness);
    site.cluster.wait_end(witness);
    site.cluster.kill_all();
    let disk = site.take_data(witness);
    // The member stays stopped until its operator has chosen this history.
    fs::remove_file(disk.join("member/rival")).expect("the member has marked its data");
    site.assert_disk_has(witness, &disk, acknowledged).await;
}
