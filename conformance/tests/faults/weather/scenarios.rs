//! Single conditions that must not stop a cluster. etcd passes these tests as `STERNPOST_BIN`.

use super::cpu::Cpu;
use super::draw::Dns;
use super::site::{self, Layout, Site, Timeouts, in_time, put_request};
use std::thread::sleep;
use std::time::{Duration, Instant};
use sternpost_conformance::network::links::Rule;
use sternpost_conformance::target::Kind;
use sternpost_proto::etcdserverpb as pb;

const MEMBERS: usize = 3;

fn run(timeouts: Timeouts, scenario: impl FnOnce(&mut Site) + Send) {
    let layout = Layout {
        members: MEMBERS,
        has_tls: false,
        timeouts,
        cpu: Cpu::Free,
    };
    let logs = tempfile::tempdir().expect("the temporary directory is writable");
    if site::is_supported() {
        site::run(Kind::Sternpost, layout, 0, logs.path(), scenario);
    }
}

#[test]
fn members_with_slow_disks_elect_a_leader() {
    const SYNC: Duration = Duration::from_millis(350);
    run(Timeouts::DEFAULT, |site| {
        (0..MEMBERS).for_each(|nth| site.kill(nth));
        for nth in 0..MEMBERS {
            site.members[nth].disk.set_delay(SYNC);
            site.start(nth);
        }
        site.wait_serving();
        let begun = Instant::now();
        site.wait_serving();
        assert!(begun.elapsed() >= SYNC * 3, "each put waits for a sync");
    });
}

#[test]
fn a_leader_stays_after_a_pause_below_the_election_timeout() {
    // The rest of this timeout is enough for a busy machine.
    let election = Duration::from_secs(6);
    let timeouts = Timeouts {
        election,
        ..Timeouts::DEFAULT
    };
    run(timeouts, |site| {
        let leader = site.wait_leader();
        let term = site.status(leader).raft_term;
        site.process(leader).pause();
        sleep(election * 7 / 10);
        site.process(leader).resume();
        // Without a heartbeat, each follower would campaign by now. A put would hide that.
        sleep(election * 13 / 10);
        site.wait_serving();
        assert_eq!(site.status(leader).raft_term, term);
    });
}

#[test]
fn a_large_put_passes_a_narrow_link_without_an_election() {
    run(Timeouts::DEFAULT, |site| {
        site.set_links(|_, _| Rule {
            bytes_per_sec: Some(250_000),
            ..Rule::default()
        });
        let keeps_leader = |_| {
            let leader = site.wait_leader();
            let (mut client, term) = (site.client(leader), site.status(leader).raft_term);
            let put = client.kv.put(put_request("large", 1_400_000));
            // The value needs longer than a client waits, and is applied later.
            let _ = site.runtime.block_on(in_time(put));
            site.wait_serving();
            site.status(leader).raft_term == term
        };
        // A busy machine can cause an election, too.
        assert!((0..3).any(keeps_leader), "each put has cost an election");
        let get = pb::RangeRequest {
            key: "large".into(),
            ..Default::default()
        };
        let found = site.call(0, "a get", async |mut it| it.kv.range(get.clone()).await);
        assert_eq!(found.count, 1);
    });
}

#[test]
fn an_election_needs_no_dns() {
    let ends: [fn(&mut Site, usize); 2] = [|it, nth| it.stop(nth), |it, nth| it.kill(nth)];
    for end in ends {
        run(Timeouts::DEFAULT, |site| {
            site.dns.set_delay(Dns::Dead.delay());
            end(site, site.wait_leader());
            site.wait_serving();
        });
    }
}

#[test]
fn a_moved_member_serves_while_dns_has_its_old_address() {
    run(Timeouts::DEFAULT, |site| {
        site.stop(0);
        site.wait_serving();
        site.relocate(0);
        site.start(0);
        site.wait_serving();
    });
}

#[test]
fn all_members_get_new_peer_urls_before_they_move() {
    run(Timeouts::DEFAULT, |site| {
        let leader = site.wait_leader();
        // The followers come first, so the leader needs members whose new URLs don't answer yet.
        for nth in (1..=MEMBERS).map(|role| (leader + role) % MEMBERS) {
            site.members[nth].peer_url = site.spare_peer_url(nth);
            let update = pb::MemberUpdateRequest {
                id: site.status(nth).header.unwrap().member_id,
                peer_ur_ls: vec![site.spare_peer_url(nth)],
            };
            site.call(leader, "a member update", async |mut client| {
                client.cluster.member_update(update.clone()).await
            });
            site.wait_serving();
        }
        // The cluster must outlast the time in which members act on the new URLs.
        sleep(Timeouts::DEFAULT.election * 3);
        site.wait_serving();
        (0..MEMBERS).for_each(|nth| site.stop(nth));
        for nth in 0..MEMBERS {
            site.relocate(nth);
            site.start(nth);
        }
        site.wait_serving();
    });
}
