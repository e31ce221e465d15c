//! Starts that would leave two clusters on the hosts of one.

use super::{
    hosts::{LIMIT, poll},
    jump::RAISED,
    site::Site,
};
use std::{fs, net::TcpListener};
use sternpost_conformance::{binaries, wait};

const FORCE: &str = "--force-new-cluster";
const IGNORED: &str = "ignoring --force-new-cluster";
const REPLACED: &str = "data is from before that restore";
const REMOVED: &str = "along with a majority of its peers";
const LACKS_WRITES: &str = "lacks some of its writes";
const FORKED: &str = "each may have writes that the other lacks";
const SIBLING: &str = "but another cluster runs at";

impl Site {
    /// A cluster with one write, which is in `saved.db`.
    fn saved(size: usize) -> Self {
        let mut site = Self::new(size);
        site.start_all();
        site.write(0);
        site.members.clone().for_each(|nth| site.assert_keys(nth));
        site.etcdctl(0, "snapshot save saved.db");
        site
    }

    /// Three voters with one write.
    fn of_voters(joins: bool) -> Self {
        let mut site = Self::new(3);
        site.joins = joins;
        site.start_all();
        poll("all three vote", || {
            (0..3).all(|nth| site.status(nth).is_some_and(|it| !it.is_learner))
        });
        site.write(0);
        (0..3).for_each(|nth| site.assert_keys(nth));
        site
    }

    /// Runs the first member with `--force-new-cluster`, for the time of `meanwhile`.
    fn force_and_kill(&mut self, meanwhile: fn(&mut Self)) {
        self.kill_all();
        self.start_forced(0);
        poll("the forced member serves", || self.hosts.is_ready(0));
        meanwhile(self);
        self.hosts.kill(0);
    }

    fn kill_all(&mut self) {
        self.members.clone().for_each(|nth| self.hosts.kill(nth));
    }

    /// Restores `saved.db` on a host, for a cluster on `hosts`.
    fn restore_among(&mut self, tool: &str, nth: usize, hosts: &[usize]) {
        self.hosts.wipe(nth);
        let url = |nth| self.hosts.peer_urls(nth..nth + 1);
        let peers = Vec::from_iter(hosts.iter().map(|it| format!("m{it}={}", url(*it))));
        self.run(&format!(
            "{tool} snapshot restore saved.db --data-dir volume{nth} --name m{nth} \
             --initial-cluster {} --initial-advertise-peer-urls {}",
            peers.join(","),
            url(nth)
        ));
    }

    /// Restores a host as a cluster of one, and starts it with `hosts` in `--initial-cluster`.
    fn restore_alone(&mut self, nth: usize, hosts: &[usize]) {
        self.restore_among("sternpost", nth, &[nth]);
        self.start_among(nth, "new", hosts);
    }

    fn start_forced(&mut self, nth: usize) {
        self.flags.push(FORCE.to_owned());
        self.start(nth, "new");
        self.flags.pop();
    }

    fn wait_refused(&self, nth: usize, cause: &str, times: usize) {
        poll(cause, || {
            assert!(!self.hosts.is_ready(nth), "m{nth} serves");
            self.hosts.log(nth).matches(cause).count() >= times
        });
    }
}

/// A cluster that began on one host gets its old IDs from a restore there.
#[test]
fn an_old_majority_stays_stopped_once_it_has_seen_the_restored_cluster() {
    for founders in [3, 1] {
        let mut site = Site::saved(founders);
        for nth in founders..3 {
            let url = site.hosts.peer_urls(nth..nth + 1);
            site.change_members(&format!("etcdctl member add m{nth} --peer-urls {url}"), 0);
            site.members = 0..nth + 1;
            site.start(nth, "existing");
            site.assert_keys(nth);
        }
        site.kill_all();
        site.restore_alone(0, &[0, 1, 2]);
        site.write(0);
        (1..3).for_each(|nth| site.start(nth, "new"));
        (1..3).for_each(|nth| site.wait_refused(nth, REPLACED, 1));
        site.assert_keys(0);

        site.kill_all();
        (1..3).for_each(|nth| site.start(nth, "new"));
        (1..3).for_each(|nth| site.wait_refused(nth, REPLACED, 2));
        site.kill_all();
        site.run("rm volume1/member/rival volume2/member/rival");
        (1..3).for_each(|nth| site.start(nth, "new"));
        site.written.pop();
        site.assert_keys(1);
    }
}

#[test]
fn an_old_majority_stays_stopped_once_a_forced_member_has_removed_it() {
    let mut site = Site::saved(3);
    site.kill_all();
    site.start_forced(0);
    site.write(0);
    (1..3).for_each(|nth| site.start(nth, "new"));
    (1..3).for_each(|nth| site.wait_logged(nth, REMOVED));

    site.kill_all();
    (1..3).for_each(|nth| site.start(nth, "new"));
    (1..3).for_each(|nth| site.wait_refused(nth, REMOVED, 2));
    site.kill_all();
    site.start_forced(1);
    site.wait_refused(1, REMOVED, 3);
}

#[test]
fn joined_members_with_further_writes_stay_stopped_too() {
    let mut site = Site::of_voters(true);
    site.hosts.kill(0);
    // The second write makes the log record that the first is committed.
    (0..2).for_each(|_| site.write(1));
    site.kill_all();
    site.start_forced(0);
    poll("the forced member serves", || site.hosts.is_ready(0));

    // While the forced member waits for a silent host, it may still give way, and stops nobody.
    site.kill_all();
    let address = format!("{}:2380", site.hosts.host(2));
    let silent = wait::until("the port is free", LIMIT, || {
        TcpListener::bind(&address).ok()
    });
    let hosts = site.hosts.peer_urls(0..3).replace(',', "\n");
    fs::write(site.hosts.path("volume0/member/left-behind"), hosts).unwrap();
    (0..2).for_each(|nth| site.start(nth, "new"));
    site.wait_logged(0, "can't tell whether another cluster serves");
    assert!(!site.hosts.log(1).contains(LACKS_WRITES));
    drop(silent);
    site.hosts.kill(0);
    site.run("rm volume0/member/left-behind");
    site.start(0, "new");
    site.wait_logged(1, LACKS_WRITES);

    site.kill_all();
    site.start(1, "new");
    site.wait_refused(1, "stop the other and delete", 1);
    site.kill_all();
    site.run("rm volume1/member/rival");
    (1..3).for_each(|nth| site.start(nth, "new"));
    site.assert_keys(1);
}

#[test]
fn a_forced_member_without_writes_gives_way_to_the_majority_that_it_has_left() {
    for (joins, keeps_flag) in [(false, false), (false, true), (true, false)] {
        let mut site = Site::of_voters(joins);
        site.force_and_kill(|_| {});
        // A start that finds nobody changes nothing. A joined member would wait for a second one.
        if !joins {
            site.start(0, "new");
            site.assert_keys(0);
            site.hosts.kill(0);
        }
        (1..3).for_each(|nth| site.start(nth, "new"));
        site.write(1);
        site.flags.extend(keeps_flag.then(|| FORCE.to_owned()));
        site.start(0, "new");
        site.wait_refused(0, SIBLING, 1);
        site.write(2);
        (1..3).for_each(|nth| site.assert_keys(nth));
    }
}

#[test]
fn a_copy_of_a_forced_member_serves_on_another_host() {
    let mut site = Site::of_voters(false);
    site.force_and_kill(|_| {});
    (1..3).for_each(|nth| site.start(nth, "new"));
    site.assert_keys(1);
    site.run("cp -a volume0 volume3");
    site.start_among(3, "new", &[3]);
    site.assert_keys(3);
}

#[test]
fn a_forced_member_stays_if_it_has_a_write_that_the_majority_lacks() {
    let put: fn(&mut Site) = |site| site.write(0);
    let add_role: fn(&mut Site) = |site| site.etcdctl(0, "role add reader");
    for (before, after) in [(None, Some(put)), (None, Some(add_role)), (Some(put), None)] {
        let mut site = Site::of_voters(false);
        if let Some(write) = before {
            site.kill_all();
            site.run("cp -a volume1 old1 && cp -a volume2 old2");
            site.start_all();
            write(&mut site);
            site.kill_all();
            site.run("rm -r volume1 volume2 && mv old1 volume1 && mv old2 volume2");
        }
        site.force_and_kill(after.unwrap_or(|_| {}));
        (1..3).for_each(|nth| site.start(nth, "new"));
        site.read(1);
        site.start(0, "new");
        site.assert_keys(0);
    }
}

#[test]
fn a_forced_member_and_its_former_majority_both_stop_if_each_has_a_write() {
    for (joins, keeps_forced) in [(false, true), (false, false), (true, false)] {
        let mut site = Site::of_voters(joins);
        site.force_and_kill(|site| site.etcdctl(0, "put forced value"));
        (1..3).for_each(|nth| site.start(nth, "new"));
        site.write(1);
        site.start(0, "new");
        site.wait_refused(0, FORKED, 1);
        (1..3).for_each(|nth| site.wait_logged(nth, "member/rival"));

        site.kill_all();
        if keeps_forced {
            site.written.pop();
            site.written.push("forced".into());
            site.run("rm volume0/member/rival");
        } else {
            site.run("rm volume1/member/rival volume2/member/rival");
        }
        site.start_all();
        site.assert_keys(usize::from(!keeps_forced));
    }
}

#[test]
fn a_forced_member_with_a_write_stops_if_its_former_majority_has_removed_it() {
    let mut site = Site::of_voters(false);
    let header = site.header(0);
    site.force_and_kill(|site| site.etcdctl(0, "put forced value"));
    (1..3).for_each(|nth| site.start(nth, "new"));
    site.read(1);
    site.change_members(&format!("etcdctl member remove {:x}", header.member_id), 1);
    site.start(0, "new");
    site.wait_refused(0, FORKED, 1);
    site.assert_keys(1);
}

/// The old members' last write is only in their logs, until they have elected a leader.
#[test]
fn a_forced_member_finds_a_write_that_its_former_majority_has_yet_to_apply() {
    let mut site = Site::of_voters(false);
    site.force_and_kill(|site| site.etcdctl(0, "put forced value"));
    (1..3).for_each(|nth| site.start(nth, "new"));
    site.write(1);
    site.kill_all();
    site.flags.push("--election-timeout=5000".to_owned());
    (1..3).for_each(|nth| site.start(nth, "new"));
    poll("both listen", || {
        (1..3).all(|nth| site.hosts.log(nth).matches("serving peer traffic").count() == 3)
    });
    site.flags.pop();
    site.start(0, "new");
    site.wait_refused(0, FORKED, 1);
}

/// Empty members with the old flags found a cluster with the old ID.
#[test]
fn a_forced_member_serves_beside_an_empty_cluster_on_its_former_hosts() {
    let mut site = Site::of_voters(false);
    site.force_and_kill(|site| site.write(0));
    (1..3).for_each(|nth| site.hosts.wipe(nth));
    (1..3).for_each(|nth| site.start(nth, "new"));
    site.read(1);
    site.start(0, "new");
    site.assert_keys(0);
}

#[test]
fn a_stray_restore_keeps_no_member_from_its_leader() {
    let mut site = Site::saved(5);
    site.restore_among("sternpost", 0, &[0]);
    site.run("rm volume0/member/left-behind");
    site.start_among(0, "new", &[0]);
    site.assert_keys(0);
    site.hosts.kill(1);
    site.write(2);
    site.start(1, "new");
    site.assert_keys(1);
}

#[test]
fn an_old_majority_stops_if_the_restored_cluster_starts_just_after_it() {
    let mut site = Site::saved(3);
    site.kill_all();
    site.restore_alone(0, &[0]);
    site.write(0);
    site.hosts.kill(0);
    (1..3).for_each(|nth| site.start(nth, "new"));
    site.read(1);
    site.start_among(0, "new", &[0]);
    (1..3).for_each(|nth| site.wait_logged(nth, REPLACED));
    site.assert_keys(0);
}

#[test]
fn a_restored_cluster_is_restored_again_host_by_host() {
    let mut site = Site::saved(3);
    for _ in 0..2 {
        for nth in 0..3 {
            site.restore_among("sternpost", nth, &[0, 1, 2]);
            let starts = |site: &Site| site.hosts.log(nth).matches("serving peer traffic").count();
            let before = starts(&site);
            site.start(nth, "new");
            poll("it asks the others", || starts(&site) > before);
        }
        site.write(0);
        (0..3).for_each(|nth| site.assert_keys(nth));
        site.etcdctl(0, "snapshot save saved.db");
    }
}

#[test]
fn a_restore_by_etcdutl_is_a_break_too() {
    let mut site = Site::saved(3);
    let restored = site.revision;
    site.kill_all();
    site.restore_among(&format!("'{}'", binaries::etcdutl().display()), 0, &[0]);
    site.start(0, "new");
    poll("the revision and the term jump", || {
        let header = site.header(0);
        header.revision > RAISED as i64 && header.raft_term > RAISED
    });
    site.range(0, restored).expect("the history is kept");
    site.write(0);
    (1..3).for_each(|nth| site.start(nth, "new"));
    (1..3).for_each(|nth| site.wait_refused(nth, REPLACED, 1));
}

/// On kubeadm's first node, `--initial-cluster` lists no other host.
#[test]
fn a_restored_member_does_not_serve_beside_the_old_quorum() {
    let mut site = Site::saved(3);
    site.restore_alone(0, &[0]);
    site.wait_refused(0, SIBLING, 1);
    site.write(1);
}

#[test]
fn a_restored_member_serves_beside_an_old_minority() {
    let mut site = Site::saved(3);
    site.hosts.kill(1);
    site.restore_alone(0, &[0, 1, 2]);
    site.write(0);
}

#[test]
fn of_separate_restores_that_start_together_one_serves() {
    let mut site = Site::saved(3);
    site.kill_all();
    (0..3).for_each(|nth| site.restore_among("sternpost", nth, &[nth]));
    site.start_all();
    let stays = |nth: &usize| !site.hosts.log(*nth).contains(SIBLING);
    poll("two members give way", || (0..3).filter(stays).count() < 2);
    site.assert_keys((0..3).find(stays).expect("one member stays"));
}

/// Depending on who sees whom, one member is forced, or all ignore the flag.
#[test]
fn a_force_on_all_hosts_at_once_leaves_one_cluster() {
    let mut site = Site::saved(3);
    site.kill_all();
    (0..3).for_each(|nth| site.start_forced(nth));
    let gives_way = |nth: &usize| {
        [SIBLING, IGNORED]
            .iter()
            .any(|it| site.hosts.log(*nth).contains(it))
    };
    poll("two members give way", || {
        (0..3).filter(gives_way).count() >= 2
    });
    poll("a member serves", || {
        (0..3).any(|nth| site.hosts.is_ready(nth))
    });
}

#[test]
fn a_force_is_ignored_beside_a_voter_that_does_not_answer() {
    let mut site = Site::saved(3);
    site.kill_all();
    let address = format!("{}:2380", site.hosts.host(0));
    poll("the port is free", || TcpListener::bind(&address).is_ok());
    let _paused = TcpListener::bind(&address).expect("it is free");
    site.start_forced(2);
    site.wait_logged(2, IGNORED);
}

#[test]
fn a_force_is_ignored_beside_a_quorum_or_a_longer_log() {
    for is_lagging in [false, true] {
        let mut site = Site::saved(3);
        site.hosts.stop(2);
        if is_lagging {
            site.write(0);
            site.hosts.kill(1);
        }
        site.start_forced(2);
        site.wait_logged(2, IGNORED);
        site.write(0);
        site.assert_keys(2);
    }
}
