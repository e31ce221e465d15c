//! Starts that would leave two clusters on the hosts of one.

use super::{hosts::poll, site::Site};

const FORCE: &str = "--force-new-cluster";
const IGNORED: &str = "ignoring --force-new-cluster";
const REPLACED: &str = "data is from before that restore";
const SIBLING: &str = "but another cluster serves at";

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

    fn kill_all(&mut self) {
        self.members.clone().for_each(|nth| self.hosts.kill(nth));
    }

    /// Restores a host as a cluster of one, and starts it with `hosts` in `--initial-cluster`.
    fn restore_alone(&mut self, nth: usize, hosts: &[usize]) {
        self.hosts.wipe(nth);
        let url = self.hosts.peer_urls(nth..nth + 1);
        self.run(&format!(
            "sternpost snapshot restore saved.db --data-dir volume{nth} --name m{nth} \
             --initial-cluster m{nth}={url} --initial-advertise-peer-urls {url}"
        ));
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
fn a_stray_restore_keeps_no_member_from_its_leader() {
    let mut site = Site::saved(5);
    site.restore_alone(0, &[0]);
    site.assert_keys(0);
    site.hosts.kill(1);
    site.write(2);
    site.start(1, "new");
    site.assert_keys(1);
}

#[test]
fn a_restored_member_does_not_serve_beside_the_old_quorum() {
    let mut site = Site::saved(3);
    site.restore_alone(0, &[0, 1, 2]);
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
fn of_separate_restores_on_each_host_only_the_first_serves_and_restarts() {
    let mut site = Site::saved(3);
    site.kill_all();
    site.restore_alone(0, &[0, 1, 2]);
    site.write(0);
    site.restore_alone(1, &[0, 1, 2]);
    site.wait_refused(1, SIBLING, 1);
    // Its flags hide the first cluster from this one.
    site.restore_alone(2, &[2]);
    site.read(2);
    site.hosts.kill(0);
    site.start(0, "new");
    site.assert_keys(0);
}

#[test]
fn a_force_on_all_hosts_at_once_leaves_at_most_one_cluster() {
    let mut site = Site::saved(3);
    site.kill_all();
    (0..3).for_each(|nth| site.start_forced(nth));
    let has_given_way = |nth| [SIBLING, IGNORED].map(|it| site.hosts.log(nth).contains(it));
    poll("two members give way", || {
        (0..3)
            .filter(|it| has_given_way(*it).contains(&true))
            .count()
            >= 2
    });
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
