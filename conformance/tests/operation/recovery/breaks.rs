//! Deposed leaders, alarms, rollbacks and forced clusters. The seeded disasters draw the first three.

use super::{directories::says, hosts::poll, jump::RAISED, site::Site};
use futures_util::future::join_all;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tokio::time::timeout;

/// How long a client waits for a leader that has no quorum.
const PATIENCE: Duration = Duration::from_millis(500);
/// More entries than the other members need for an election and a write.
const UNACKNOWLEDGED: usize = 9;

impl Site {
    /// The leader logs puts without a quorum, and is killed. The others go on without these puts.
    pub fn depose(&mut self, leader: usize, name: &str) {
        let others = Vec::from_iter(self.members.clone().filter(|nth| *nth != leader));
        others.iter().for_each(|nth| self.hosts.kill(*nth));
        self.runtime.block_on(async {
            let client = self.client(leader);
            let puts = (0..UNACKNOWLEDGED).map(async |number| {
                let put = pb::PutRequest {
                    key: format!("unacknowledged {name} {number}").into(),
                    ..Default::default()
                };
                let answer = timeout(PATIENCE, client.kv.clone().put(put)).await;
                assert!(!matches!(answer, Ok(Ok(_))), "{answer:?}");
            });
            join_all(puts).await;
        });
        self.hosts.kill(leader);
        others.iter().for_each(|nth| self.start(*nth, "new"));
    }

    /// Saves a snapshot while an alarm refuses a put.
    pub fn save_during_alarm(&self, file: &str) {
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: self.header(0).member_id,
            alarm: pb::AlarmType::Nospace.into(),
        };
        poll("the alarm is raised", || {
            let raised = async { self.client(0).maintenance.alarm(alarm).await };
            self.runtime.block_on(raised).is_ok()
        });
        self.etcdctl(0, &format!("snapshot save {file}"));
        assert_eq!(self.try_put(0, &"refused".into(), ""), None);
        self.etcdctl(0, "alarm disarm");
    }

    /// Reverts all members by two writes, which either the backups or the leader have recorded. The
    /// operator only starts them.
    pub fn roll_back(&mut self, has_backups: bool) {
        let held = self.written.len();
        let copy = |site: &Self, nth| site.hosts.path(&format!("before-{held}-{nth}"));
        for nth in self.members.clone() {
            self.read(nth);
            self.hosts.copy_volume(nth, &copy(self, nth));
        }
        for _ in 0..2 {
            self.write(0);
            self.members.clone().for_each(|nth| self.assert_keys(nth));
        }
        self.wait_cached(0);
        let seen = self.header(0);
        let mut reverted = None;
        if has_backups {
            self.hosts
                .wait_archived(self.members.clone(), self.revision);
        } else {
            let nth = *reverted.insert((self.leader() + 1) % self.members.end);
            self.hosts.put_volume(nth, &copy(self, nth));
            let earlier = self.hosts.log(nth).len();
            self.start(nth, "new");
            poll("the member notices", || {
                self.hosts.log(nth)[earlier..].contains("holds an older copy")
            });
        }
        self.members.clone().for_each(|nth| self.hosts.kill(nth));
        for nth in self.members.clone().filter(|nth| Some(*nth) != reverted) {
            self.hosts.put_volume(nth, &copy(self, nth));
        }
        self.run("rm -r before-*");
        self.start_all();
        poll("the revision and the term jump", || {
            let header = self.header(0);
            header.revision > seen.revision && header.raft_term > seen.raft_term.max(RAISED)
        });
        self.written.truncate(held);
        self.assert_keys(0);
        self.wait_cached(0);
    }

    pub fn take_backups(&mut self) {
        let url = self.hosts.path("backups");
        self.flags.push(format!("--sternpost-backup-url={url}"));
    }
}

#[test]
fn a_rollback_that_the_backups_reveal_ends_the_watches() {
    let mut site = Site::new(1);
    site.take_backups();
    site.start_all();
    site.start_watcher();
    site.write(0);
    site.roll_back(true);
    site.assert_compacted(0, site.revision - 2);
    site.write(0);
    site.wait_cached(0);
}

#[test]
fn a_recovery_prefers_the_backups_to_the_longer_log_of_a_deposed_leader() {
    let mut site = Site::new(3);
    site.joins = true;
    site.take_backups();
    site.start_all();
    site.start_watcher();
    site.members.clone().for_each(|nth| site.assert_keys(nth));
    site.write(0);
    site.hosts.wait_archived(0..3, site.revision);
    let deposed = site.leader();
    site.depose(deposed, "by the test");
    site.write((deposed + 1) % 3);
    site.hosts.wait_archived(0..3, site.revision);
    (1..3).for_each(|it| site.hosts.wipe((deposed + it) % 3));
    site.start_all();
    let recover = format!(
        "sternpost cluster recover --join {}",
        site.hosts.peer_urls(0..3)
    );
    poll("all members answer", || {
        site.shell(&recover).errors.contains("Recover the cluster?")
    });
    says(&site, &format!("{recover} --yes"), "replaced");
    site.assert_keys(0);
    site.wait_cached(0);
}

#[test]
fn a_forced_cluster_jumps_if_it_drops_voters_or_is_told_to() {
    for (voters, is_of_etcd, flag, jumps) in [
        (2, false, None, true),
        (2, true, None, true),
        (2, false, Some("--sternpost-raise-revision=false"), false),
        (1, false, None, false),
        (1, false, Some("--sternpost-raise-revision"), true),
    ] {
        println!("{voters} voters, of etcd: {is_of_etcd}, {flag:?}");
        let mut site = Site::new(voters);
        site.etcd
            .extend(site.members.clone().filter(|_| is_of_etcd));
        site.start_all();
        site.write(0);
        let seen = site.header(0);
        site.members.clone().for_each(|nth| site.hosts.kill(nth));
        site.etcd.clear();
        let flags = ["--force-new-cluster"].into_iter().chain(flag);
        site.flags.extend(flags.map(str::to_owned));
        site.start(0, "new");
        site.assert_keys(0);
        let header = site.header(0);
        assert_eq!(header.cluster_id, seen.cluster_id);
        if jumps {
            assert!(header.revision > RAISED as i64 && header.raft_term > RAISED);
            site.assert_compacted(0, seen.revision);
            assert_eq!(site.first_event(0, seen.revision + 1), Err(header.revision));
        } else {
            assert_eq!(header.revision, seen.revision);
            assert_eq!(site.first_event(0, seen.revision), Ok(seen.revision));
        }
    }
}

#[test]
fn backups_reveal_the_rollback_of_a_former_etcd_also_if_it_is_forced() {
    for flag in [None, Some("--force-new-cluster")] {
        let mut site = Site::new(1);
        site.etcd.push(0);
        site.start_all();
        site.write(0);
        site.hosts.stop(0);
        site.etcd.clear();
        site.take_backups();
        site.start_all();
        site.read(0);
        let copy = site.hosts.path("before");
        site.hosts.copy_volume(0, &copy);
        site.write(0);
        site.hosts.wait_archived(0..1, site.revision);
        site.hosts.kill(0);
        site.hosts.put_volume(0, &copy);
        site.flags.extend(flag.map(str::to_owned));
        site.start_all();
        poll("the revision jumps", || {
            site.header(0).revision > RAISED as i64
        });
        site.assert_compacted(0, site.revision);
    }
}

#[test]
fn a_forced_start_that_has_changed_nothing_leaves_the_next_start_alone() {
    let mut site = Site::new(2);
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    site.run("echo -1 > volume0/member/recover");
    site.start(0, "new");
    site.write(0);
    site.assert_keys(1);
    assert!(site.revision < RAISED as i64);
}

#[test]
fn the_jump_after_a_rollback_survives_a_restart() {
    const KEEP: &str = "--sternpost-keep-feature-level";
    let mut site = Site::new(1);
    // A cluster from etcd begins at the first level, at which it can't jump.
    site.etcd.push(0);
    site.start_all();
    site.write(0);
    site.hosts.stop(0);
    site.etcd.clear();
    site.take_backups();
    site.flags.push(KEEP.to_owned());
    site.start_all();
    site.read(0);
    let copy = site.hosts.path("before");
    site.hosts.copy_volume(0, &copy);
    site.write(0);
    site.hosts.wait_archived(0..1, site.revision);
    site.hosts.kill(0);
    site.hosts.put_volume(0, &copy);
    site.start_all();
    poll("the member notices", || {
        site.hosts.log(0).contains("was rolled back, and repeats")
    });
    site.hosts.kill(0);
    site.flags.retain(|it| it != KEEP);
    site.start_all();
    poll("the revision jumps", || {
        site.header(0).revision > RAISED as i64
    });
    site.assert_compacted(0, site.revision);
    poll("the jump is done", || {
        site.shell("test -e volume0/member/rolled-back").code == 1
    });
}
