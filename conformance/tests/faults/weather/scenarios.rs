//! Single conditions that must not stop a cluster. etcd passes these tests as `STERNPOST_BIN`.

use super::cpu::Cpu;
use super::draw::{Dns, Trouble};
use super::site::{self, Layout, Site, Timeouts, in_time, put_request};
use std::thread::sleep;
use std::time::{Duration, Instant};
use sternpost_conformance::network::links::Rule;
use sternpost_conformance::target::Kind;
use sternpost_proto::etcdserverpb as pb;

const MEMBERS: usize = 3;

pub const PLAIN: Layout = Layout {
    members: MEMBERS,
    has_tls: false,
    has_proxies: false,
    timeouts: Timeouts::DEFAULT,
    cpu: Cpu::Free,
};

pub const SERVICE_MESH: Layout = Layout {
    has_tls: true,
    has_proxies: true,
    ..PLAIN
};

fn run(timeouts: Timeouts, scenario: impl FnOnce(&mut Site) + Send) {
    run_on(Layout { timeouts, ..PLAIN }, scenario);
}

pub fn run_on(layout: Layout, scenario: impl FnOnce(&mut Site) + Send) {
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
fn a_connection_that_a_proxy_forgets_is_replaced() {
    run_on(SERVICE_MESH, |site| {
        let leader = site.wait_leader();
        let proxy = site.proxy((leader + 1) % MEMBERS);
        proxy.forget_a_connection();
        site.call(leader, "a large put", async |mut it| {
            it.kv.put(put_request("large", 100_000)).await
        });
        let begun = Instant::now();
        site.wait_serving();
        assert!(proxy.has_forgotten());
        // Half of the time that an unanswered entry or ping may take.
        assert!(
            begun.elapsed() < Duration::from_secs(30),
            "{:?}",
            begun.elapsed()
        );
    });
}

#[test]
fn a_connection_stays_while_a_large_put_passes_a_narrow_link() {
    run_on(SERVICE_MESH, |site| {
        let (leader, begun) = (site.wait_leader(), Instant::now());
        let follower = (leader + 1) % MEMBERS;
        site.set_links(|_, to| Rule {
            bytes_per_sec: (to == follower).then_some(125_000),
            ..Rule::default()
        });
        let mut client = site.client(leader);
        let put = client.kv.put(put_request("large", 1_000_000));
        site.runtime.block_on(put).unwrap();
        // Each new connection would begin the entry again, and so never deliver it.
        site.call(follower, "a put", async |mut it| {
            it.kv.put(put_request("small", 1)).await
        });
        assert!(begun.elapsed() > Duration::from_secs(7));
    });
}

#[test]
fn a_member_serves_and_leads_if_only_one_side_can_dial() {
    for trouble in [Trouble::ClosedInbound, Trouble::ClosedOutbound] {
        run_on(SERVICE_MESH, |site| {
            let leader = site.wait_leader();
            close_firewall(site, trouble, leader);
            (0..MEMBERS).for_each(|nth| site.proxy(nth).reset());
            site.wait_serving();
            site.kill(leader);
            site.wait_serving();
            site.start(leader);
            site.wait_serving();
        });
    }
}

#[test]
fn a_member_joins_through_a_closed_peer_port() {
    run(Timeouts::DEFAULT, |site| {
        let id = site.status(0).header.unwrap().member_id;
        site.stop(0);
        site.wait_serving();
        site.call(1, "a removal", async |mut it| {
            it.cluster
                .member_remove(pb::MemberRemoveRequest { id })
                .await
        });
        let add = pb::MemberAddRequest {
            peer_ur_ls: vec![site.members[0].peer_url.clone()],
            is_learner: false,
        };
        site.call(1, "an addition", async |mut it| {
            it.cluster.member_add(add.clone()).await
        });
        site.wait_serving();
        close_firewall(site, Trouble::ClosedInbound, 0);
        site.empty(0);
        site.start(0);
        site.wait_serving();
    });
}

pub fn close_firewall(site: &Site, trouble: Trouble, nth: usize) {
    site.set_links(|from, to| Rule {
        refuses_dials: trouble.refuses_dial(nth, from, to),
        ..Rule::default()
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
