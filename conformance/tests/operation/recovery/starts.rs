//! Starts with settings or files that are left over from another occasion.

use super::{hosts::poll, site::Site};
use sternpost_conformance::binaries;

const FORCE: &str = "--force-new-cluster";
const WAIT: &str = "--sternpost-if-backups-exist=wait";

impl Site {
    pub fn wait_logged(&self, nth: usize, text: &str) {
        poll(text, || self.hosts.log(nth).contains(text));
    }

    /// Writes a key, waits for its backup, and loses the first member's volume.
    fn lose_after_backup(&mut self) {
        self.write(0);
        self.hosts.wait_archived(0..1, self.revision);
        self.hosts.wipe(0);
    }
}

#[test]
fn an_empty_member_waits_beside_its_backups() {
    let mut site = Site::new(1);
    site.flags.retain(|it| !it.contains("if-backups-exist"));
    site.flags.push(WAIT.to_owned());
    site.take_backups();
    site.start_all();
    site.lose_after_backup();
    site.start(0, "new");
    site.wait_logged(0, "not founding a cluster");
    assert!(!site.hosts.is_ready(0));
    let restore = "sternpost snapshot restore backups --name m0 --data-dir volume0";
    assert!(site.shell(restore).errors.contains("stop the member first"));
    site.hosts.kill(0);
    site.run(restore);
    site.start_all();
    site.assert_keys(0);
}

#[test]
fn the_last_founder_joins_although_the_others_have_taken_a_backup() {
    let mut site = Site::new(3);
    site.flags.push(WAIT.to_owned());
    site.take_backups();
    (0..2).for_each(|nth| site.start(nth, "new"));
    site.write(0);
    site.hosts.wait_archived(0..2, site.revision);
    site.start(2, "new");
    site.assert_keys(2);
}

#[test]
fn a_restore_url_acts_once() {
    let mut site = Site::new(1);
    site.start_all();
    site.write(0);
    site.etcdctl(0, "snapshot save old.db");
    site.hosts.wipe(0);
    site.joins = true;
    site.take_backups();
    let url = format!("--sternpost-restore-url={}", site.hosts.path("old.db"));
    site.flags.extend([url, WAIT.to_owned()]);
    site.start_all();
    site.assert_keys(0);
    site.lose_after_backup();
    site.start_all();
    site.wait_logged(0, "was restored from before");
    assert!(!site.hosts.is_ready(0));
}

#[test]
fn a_second_force_acts_only_once_the_other_voters_are_stopped() {
    let mut site = Site::new(1);
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    site.flags.push(FORCE.to_owned());
    site.start_all();
    site.write(0);
    let url = site.hosts.peer_urls(1..2);
    site.change_members(&format!("etcdctl member add m1 --peer-urls {url}"), 0);
    site.members = 0..2;
    // An empty member ignores the flag too.
    site.start(1, "existing");
    site.write(1);
    let count = |site: &Site| site.script("etcdctl member list").answer.lines().count();
    for restarted in [0..1, 0..2] {
        restarted.clone().for_each(|nth| site.hosts.kill(nth));
        restarted.for_each(|nth| site.start(nth, "existing"));
        site.write(0);
        site.assert_keys(1);
        assert_eq!(count(&site), 2);
    }
    (0..2).for_each(|nth| site.hosts.kill(nth));
    site.start(0, "existing");
    site.assert_keys(0);
    assert_eq!(count(&site), 1);
}

#[test]
fn a_force_acts_after_a_start_without_it_although_the_cluster_was_forced_before() {
    let mut site = Site::new(1);
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    site.flags.push(FORCE.to_owned());
    site.start_all();
    site.flags.pop();
    let url = site.hosts.peer_urls(1..2);
    site.change_members(&format!("etcdctl member add m1 --peer-urls {url}"), 0);
    site.members = 0..2;
    site.start(1, "existing");
    site.write(1);
    site.hosts.stop(1);
    site.start(1, "existing");
    site.write(1);
    site.hosts.stop(1);
    site.flags.push(FORCE.to_owned());
    site.start(1, "existing");
    site.assert_keys(1);
    assert!(!site.hosts.log(1).contains("ignoring --force-new-cluster"));
}

#[test]
fn a_force_that_the_first_start_has_ignored_stays_ignored() {
    let mut site = Site::new(3);
    site.flags.push(FORCE.to_owned());
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    site.write(1);
    site.start(0, "new");
    site.assert_keys(0);
}

#[test]
fn only_an_unused_cluster_gives_way_to_the_initial_cluster() {
    for (change, count) in [("get key", 2), ("put key value", 1), ("role add reader", 1)] {
        let mut site = Site::new(2);
        let defaults = [
            "--initial-advertise-peer-urls=http://localhost:2380",
            "--initial-cluster=m0=http://localhost:2380",
            "--sternpost-replace-lost-members=false",
        ];
        let advertised = format!("--advertise-client-urls=http://{}", site.hosts.endpoint(0));
        let flags = defaults
            .map(str::to_owned)
            .into_iter()
            .chain([advertised])
            .chain(site.flags.clone());
        site.hosts.launch(0, &Vec::from_iter(flags));
        site.etcdctl(0, change);
        site.hosts.kill(0);
        (0..count).for_each(|nth| site.start(nth, "new"));
        site.read(0);
        assert_eq!(
            site.script("etcdctl member list").answer.lines().count(),
            count,
            "{change}"
        );
    }
}

#[test]
fn a_member_refuses_a_restore_of_etcd_beside_its_data() {
    let etcdutl = binaries::etcdutl();
    let restore = format!(
        "'{}' snapshot restore saved.db --data-dir new && cp -a new/member volume0",
        etcdutl.display()
    );
    for (mistake, cause) in [
        (&*restore, "may be a restored snapshot"),
        (
            "cp saved.db volume0/member/snap/db",
            "not this member's data",
        ),
    ] {
        let mut site = Site::new(1);
        site.start_all();
        site.etcdctl(0, "snapshot save saved.db");
        site.write(0);
        site.hosts.stop(0);
        site.run(mistake);
        site.start_all();
        site.wait_logged(0, cause);
    }
}

#[test]
fn a_leftover_reset_keeps_a_later_root_password() {
    let mut site = Site::new(1);
    site.run("echo first > password");
    let file = format!(
        "--sternpost-root-password-file={}",
        site.hosts.path("password")
    );
    site.flags
        .extend([file, "--sternpost-reset-root-password".to_owned()]);
    site.start_all();
    poll("the reset has acted", || {
        site.shell("test -e volume0/member/password-reset").code == 0
    });
    site.script("echo later | etcdctl --user root:first user passwd root --interactive=false");
    site.hosts.stop(0);
    site.start_all();
    site.wait_logged(0, "the root password differs");
    site.script("etcdctl --user root:later get key");
    site.hosts.stop(0);
    site.run("echo second > password");
    site.start_all();
    site.wait_logged(0, "reset the root password");
    site.script("etcdctl --user root:second get key");
    site.script("echo last | etcdctl --user root:second user passwd root --interactive=false");
    let url = site.hosts.peer_urls(1..2);
    site.change_members(
        &format!("etcdctl --user root:last member add m1 --peer-urls {url}"),
        0,
    );
    site.start_among(1, "existing", &[0, 1]);
    site.wait_logged(1, "the root password differs");
    site.script("etcdctl --user root:last get key");
}
