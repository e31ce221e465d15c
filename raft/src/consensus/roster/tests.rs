use super::*;
use crate::MemberProgress;

fn urls(host: u64) -> Vec<String> {
    vec![format!("http://m{host}:2380")]
}

fn peer(id: u64, host: u64, phase: PeerPhase) -> LivePeer {
    LivePeer {
        id,
        name: format!("m{host}"),
        peer_urls: urls(host),
        phase,
    }
}

/// A roster of healthy voters with the IDs 1 to `size`. Member 1 is the leader.
fn healthy(size: u64) -> Roster {
    let mut roster = Roster {
        leader: 1,
        election_timeout: Duration::from_secs(1),
        replaces_voters: true,
        ..Roster::default()
    };
    for id in 1..=size {
        roster.peers.push(peer(id, id, PeerPhase::Running));
        apply(&mut roster, &Step::Add(id, urls(id)));
        apply(&mut roster, &Step::Promote(id));
    }
    roster
}

fn stop(roster: &mut Roster, id: u64) {
    roster.peers.retain(|peer| peer.id != id);
    roster.progress.members.remove(&id);
}

/// Restarts a member with an empty volume. Its new ID is ten times the old one.
fn wipe(roster: &mut Roster, id: u64) {
    stop(roster, id);
    roster.peers.push(peer(10 * id, id, PeerPhase::Waiting));
}

fn apply(roster: &mut Roster, step: &Step) {
    let mut members = roster.members.iter_mut();
    match step.clone() {
        Step::Add(id, peer_urls) => {
            let peer = roster.peers.iter_mut().find(|it| it.id == id).unwrap();
            peer.phase = PeerPhase::Running;
            let name = peer.name.clone();
            roster.members.push(ListedMember {
                id,
                name,
                peer_urls,
                is_voter: false,
            });
            let progress = MemberProgress {
                heard_ago: Some(Duration::ZERO),
                ..MemberProgress::default()
            };
            roster.progress.members.insert(id, progress);
        }
        Step::Promote(id) => {
            members.find(|it| it.id == id).unwrap().is_voter = true;
            roster.progress.members.get_mut(&id).unwrap().is_voter = true;
        }
        Step::Update(id, urls) => members.find(|it| it.id == id).unwrap().peer_urls = urls,
        Step::Retire(id) | Step::Release(id) => roster.members.retain(|it| it.id != id),
        Step::Transfer(id) => roster.leader = id,
    }
}

/// Applies the roster's next step until there is none left. Returns the steps.
fn steps(roster: &mut Roster) -> Vec<Step> {
    let next = || roster.next_step().inspect(|step| apply(roster, step));
    std::iter::from_fn(next).take(20).collect()
}

#[test]
fn lost_members_are_replaced_one_after_the_other() {
    let mut roster = healthy(5);
    wipe(&mut roster, 2);
    wipe(&mut roster, 3);
    roster.progress.last_index = 1_000_000;
    assert_eq!(
        steps(&mut roster),
        [Step::Retire(2), Step::Add(20, urls(2))]
    );
    roster.progress.last_index = 0;
    let rest = [
        Step::Promote(20),
        Step::Retire(3),
        Step::Add(30, urls(3)),
        Step::Promote(30),
    ];
    assert_eq!(steps(&mut roster), rest);
}

#[test]
fn no_voter_is_retired_without_a_quorum_or_the_flag() {
    let obstacles: [fn(&mut Roster); 4] = [
        |roster| wipe(roster, 3),
        |roster| stop(roster, 3),
        |roster| roster.progress.members.get_mut(&3).unwrap().is_stuck = true,
        |roster| roster.replaces_voters = false,
    ];
    for obstacle in obstacles {
        let mut roster = healthy(3);
        wipe(&mut roster, 2);
        obstacle(&mut roster);
        assert_eq!(steps(&mut roster), []);
    }
}

#[test]
fn a_second_process_with_the_name_of_a_running_member_waits() {
    let mut roster = healthy(3);
    roster.peers.push(peer(20, 2, PeerPhase::Waiting));
    assert_eq!(steps(&mut roster), []);
    // The second process also waits if the running member doesn't use automatic membership, and so
    // is missing from `peers`.
    roster.peers.remove(1);
    assert_eq!(steps(&mut roster), []);
}

#[test]
fn a_member_that_is_gone_stays_unless_it_is_surplus() {
    let mut roster = healthy(4);
    stop(&mut roster, 4);
    roster.gone = vec![4];
    assert_eq!(steps(&mut roster), []);
    roster.surplus = vec![4];
    assert_eq!(steps(&mut roster), [Step::Retire(4)]);
}

#[test]
fn a_leaving_leader_hands_over_to_the_voter_with_the_highest_priority() {
    let mut roster = healthy(3);
    roster.peers[0].phase = PeerPhase::Leaving;
    roster.surplus = vec![1];
    roster.progress.members.get_mut(&3).unwrap().priority = 1;
    assert_eq!(roster.next_step(), Some(Step::Transfer(3)));
}

#[test]
fn a_leaving_leader_hands_over_and_is_removed_only_if_a_quorum_remains() {
    let mut roster = healthy(3);
    roster.peers[0].phase = PeerPhase::Leaving;
    roster.surplus = vec![1, 2];
    assert_eq!(
        steps(&mut roster.clone()),
        [Step::Transfer(3), Step::Release(1)]
    );
    stop(&mut roster, 2);
    assert_eq!(steps(&mut roster), [Step::Transfer(3)]);
}

#[test]
fn two_members_can_swap_their_addresses() {
    let mut roster = healthy(3);
    (roster.peers[1].peer_urls, roster.peers[2].peer_urls) = (urls(3), urls(2));
    let expected = [
        Step::Update(3, vec![parked_url(3)]),
        Step::Update(2, urls(3)),
        Step::Update(3, urls(2)),
    ];
    assert_eq!(steps(&mut roster), expected);
}
