//! A restored cluster keeps its revision until the first write, and then skips all revisions that
//! clients may have seen. Only the clients that have seen lost revisions must list again.

use super::cache::{self, Responses};
use super::disasters::damage_entry;
use super::hosts::{LIMIT, poll};
use super::site::Site;
use sternpost_conformance::binaries;
use sternpost_proto::etcdserverpb as pb;
use tokio::time::timeout;

/// Revisions and terms from the clock are above this.
pub const RAISED: u64 = 100_000_000;
/// The revision of `saved.db`.
const SAVED: i64 = 3;

impl Site {
    /// Returns a watch of all keys that the member has created.
    fn watch(&self, nth: usize, start: i64) -> Responses {
        self.runtime.block_on(async {
            let watch = cache::watch(self.client(nth), start).await;
            let mut watch = watch.expect("the member answers");
            let first = watch.message().await.expect("the stream is open");
            assert!(first.is_some_and(|it| it.created && !it.canceled));
            watch
        })
    }

    /// The revision of the next event, or the compacted revision that has ended the watch.
    fn next_event(&self, watch: &mut Responses) -> Result<i64, i64> {
        let next = self
            .runtime
            .block_on(async { timeout(LIMIT, watch.message()).await });
        let next = next.expect("the watch gets a response");
        let next = next.ok().flatten().expect("the stream is open");
        let first = next.events.first().and_then(|it| it.kv.as_ref());
        first.map(|kv| kv.mod_revision).ok_or(next.compact_revision)
    }

    /// Like [`Self::next_event`], for a new watch.
    pub fn first_event(&self, nth: usize, start: i64) -> Result<i64, i64> {
        self.next_event(&mut self.watch(nth, start))
    }

    pub fn assert_compacted(&self, nth: usize, revision: i64) {
        let refusal = self.range(nth, revision).expect_err("it is compacted");
        assert!(refusal.message().contains("compacted"), "{refusal}");
    }

    /// The HashKV of a member, with its revision and its compacted revision.
    fn hash(&self, nth: usize) -> (u32, i64, i64) {
        self.read(nth);
        let hash = async {
            self.client(nth)
                .maintenance
                .hash_kv(pb::HashKvRequest::default())
                .await
        };
        let hash = self.runtime.block_on(hash).expect("a hash").into_inner();
        (hash.hash, hash.hash_revision, hash.compact_revision)
    }

    /// Replaces the first member by one that is restored with these arguments, and starts it.
    /// Returns what the restore has printed.
    fn restore(&mut self, arguments: &str) -> String {
        self.hosts.wipe(0);
        let line = format!("sternpost snapshot restore {arguments} --name m0 --data-dir volume0");
        let printed = self.run(&line).errors;
        self.start(0, "new");
        self.read(0);
        printed
    }

    /// Restores a member of a cluster of three, and doesn't start it.
    fn restore_one_of_three(&mut self, nth: usize) {
        self.hosts.wipe(nth);
        let url = |nth| self.hosts.peer_urls(nth..nth + 1);
        let peers = [0, 1, 2].map(|it| format!("m{it}={}", url(it))).join(",");
        self.run(&format!(
            "sternpost snapshot restore saved.db --name m{nth} --data-dir volume{nth} \
             --initial-cluster {peers} --initial-advertise-peer-urls {}",
            url(nth)
        ));
    }

    /// The revisions between [`SAVED`] and `jump` count as compacted, and no others.
    fn assert_skips_to(&self, nth: usize, jump: i64) {
        self.read(nth);
        for (revision, keys) in [(2, 1), (SAVED, 2), (jump, 2), (jump + 1, 3)] {
            let found = self.range(nth, revision).expect("it is readable");
            assert_eq!(found.count, keys, "at {revision}");
        }
        self.assert_compacted(nth, SAVED + 1);
        self.assert_compacted(nth, jump - 1);
        let starts = [2, SAVED + 1, SAVED + 2, jump - 1, jump];
        assert_eq!(
            starts.map(|start| self.first_event(nth, start)),
            [Ok(2), Ok(jump + 1), Err(jump), Err(jump), Ok(jump + 1)]
        );
    }
}

/// A running member with two keys, and `saved.db` of it.
fn saved_site() -> Site {
    let mut site = Site::new(1);
    site.start_all();
    (0..2).for_each(|_| site.write(0));
    site.etcdctl(0, "snapshot save saved.db");
    assert_eq!(site.revision, SAVED);
    site
}

#[test]
fn a_restored_member_keeps_its_revision_until_the_first_write() {
    let mut site = saved_site();
    let saved = site.hash(0);
    let printed = site.restore("saved.db");
    assert!(!printed.contains("will repeat"), "{printed}");
    assert!(site.header(0).raft_term > RAISED);
    site.etcdctl(0, "lease grant 9000");
    site.etcdctl(0, "role add reader");
    site.hosts.kill(0);
    site.start_all();
    assert_eq!((site.hash(0), site.header(0).revision), (saved, SAVED));
    assert_eq!(site.first_event(0, SAVED + 2), Err(SAVED + 1));
    assert!(site.range(0, SAVED + 1).is_err());

    let mut open = [0, SAVED + 1].map(|start| site.watch(0, start));
    site.write(0);
    let jump = site.revision - 1;
    assert!(jump > RAISED as i64);
    for watch in &mut open {
        assert_eq!(site.next_event(watch), Ok(jump + 1));
    }
    site.assert_skips_to(0, jump);

    // The restart replays the jump, and the new member gets it in a snapshot.
    site.hosts.kill(0);
    site.start_all();
    site.assert_skips_to(0, jump);
    let url = site.hosts.peer_urls(1..2);
    site.change_members(&format!("etcdctl member add m1 --peer-urls {url}"), 0);
    site.start_among(1, "existing", &[0, 1]);
    site.assert_skips_to(1, jump);
    site.write(1);
    assert_eq!((site.revision, site.hash(0)), (jump + 2, site.hash(1)));
}

#[test]
fn both_servers_restore_a_snapshot_from_after_the_jump() {
    let mut site = saved_site();
    site.restore("saved.db");
    site.write(0);
    site.etcdctl(0, "snapshot save jumped.db");
    let (jump, hash) = (site.revision - 1, site.hash(0));
    site.restore("jumped.db");
    assert_eq!(site.hash(0), hash);
    site.write(0);
    assert!(site.revision > jump + 2);
    site.assert_skips_to(0, jump);

    site.hosts.wipe(0);
    let etcdutl = binaries::etcdutl().display().to_string();
    site.run(&format!(
        "'{etcdutl}' snapshot restore jumped.db --data-dir volume0"
    ));
    site.etcd = vec![0];
    site.start_all();
    site.written.pop();
    site.assert_keys(0);
    assert_eq!(site.hash(0), hash);
}

#[test]
fn each_kind_of_write_jumps() {
    let mut site = Site::new(1);
    site.start_all();
    site.read(0);
    let lease = site
        .script("etcdctl lease grant 9000 | cut -d' ' -f2")
        .answer;
    let lease = lease.trim();
    site.script(&format!(
        "etcdctl put a 1 --lease {lease} && etcdctl snapshot save saved.db"
    ));
    for write in [
        "etcdctl del a",
        r"printf '\nput a 2\n\n\n' | etcdctl txn",
        &format!("etcdctl lease revoke {lease}"),
    ] {
        site.restore("saved.db");
        let mut watch = site.watch(0, 3);
        site.script(write);
        let revision = site.next_event(&mut watch);
        assert!(
            revision.is_ok_and(|it| it > RAISED as i64),
            "{write}: {revision:?}"
        );
    }
}

#[test]
fn a_store_of_kubernetes_jumps_before_it_serves() {
    for key in ["/registry/pods/a", "compact_rev_key"] {
        let mut site = Site::new(1);
        site.start_all();
        site.script(&format!(
            "etcdctl put {key} 1 && etcdctl snapshot save saved.db"
        ));
        site.restore("saved.db");
        assert!(site.header(0).revision > RAISED as i64, "{key}");
        assert_eq!(site.range(0, 2).unwrap().count, 1);
    }
}

#[test]
fn flags_keep_the_revision_or_raise_it_at_once() {
    let mut site = saved_site();
    for (flags, expected) in [
        ("--keep-revision", SAVED..SAVED + 1),
        ("--raise-revision=false", SAVED..SAVED + 1),
        ("--bump-revision 7 --mark-compacted", SAVED + 7..SAVED + 8),
        ("--raise-revision", RAISED as i64..i64::MAX),
    ] {
        site.restore(&format!("saved.db {flags}"));
        let (header, keeps) = (site.header(0), expected.start == SAVED);
        assert!(expected.contains(&header.revision), "{flags}: {header:?}");
        assert!(header.raft_term > RAISED, "{flags}: {header:?}");
        assert_eq!(site.range(0, SAVED).is_ok(), keeps, "{flags}");
        let put = site.try_put(0, &"next".into(), "").map(|it| it.revision);
        assert_eq!(put, Some(header.revision + 1), "{flags}");
    }
}

#[test]
fn a_directory_jumps_at_once_only_if_its_log_continues_another_source() {
    let mut site = saved_site();
    site.hosts.stop(0);
    site.run("cp -a volume0 stopped");
    site.start_all();
    site.write(0);
    site.hosts.kill(0);
    // The log can then only continue the snapshot.
    damage_entry(&site.hosts.volume(0), &site.written[0]);
    site.run("mv volume0 killed && rm -r killed/member/state");
    site.restore("killed saved.db");
    site.assert_keys(0);
    assert!(site.header(0).revision > RAISED as i64);
    site.assert_compacted(0, SAVED);

    site.restore("stopped");
    assert_eq!(site.header(0).revision, SAVED);
    site.written.pop();
    site.write(0);
    site.assert_skips_to(0, site.revision - 1);
}

#[test]
fn backups_restore_the_states_on_both_sides_of_a_jump() {
    let mut site = saved_site();
    site.take_backups();
    site.restore("saved.db");
    site.hosts.wait_archived(0..1, SAVED);
    let mut hashes = vec![site.hash(0)];
    for _ in 0..2 {
        site.write(0);
        hashes.push(site.hash(0));
    }
    let (jump, seen) = (site.revision - 2, site.revision);
    site.hosts.wait_archived(0..1, seen);
    site.hosts.kill(0);
    site.flags.pop();
    site.run("sternpost backup verify --url backups");
    let kept = format!("backups --at-revision {SAVED} --keep-revision");
    assert!(site.restore(&kept).contains("will repeat"));
    for hash in hashes {
        let revision = hash.1;
        site.restore(&format!("backups --at-revision {revision}"));
        assert_eq!(site.hash(0), hash);
        site.write(0);
        let resumed = if revision == seen {
            Ok(site.revision)
        } else {
            Err(site.revision - 1)
        };
        assert_eq!(site.first_event(0, seen + 1), resumed);
        if revision > jump {
            site.assert_skips_to(0, jump);
        }
    }
}

#[test]
fn three_hosts_share_no_flags_and_one_that_misses_a_second_restore_undoes_nothing() {
    let mut site = saved_site();
    site.members = 0..3;
    (0..3).for_each(|nth| site.restore_one_of_three(nth));
    site.start_all();
    (0..3).for_each(|nth| assert_eq!(site.header(nth).revision, SAVED));
    site.write((site.leader() + 1) % 3);
    (0..3).for_each(|nth| site.assert_skips_to(nth, site.revision - 1));
    let seen = site.header(2);

    site.hosts.kill(2);
    (0..2).for_each(|nth| site.restore_one_of_three(nth));
    site.written.pop();
    // These two are a quorum, and the old member has the longer log.
    [2, 0].into_iter().for_each(|nth| site.start(nth, "new"));
    poll("the old member gets no vote", || {
        site.hosts
            .log(0)
            .contains("from before this member was restored")
    });
    site.start(1, "new");
    site.write(0);
    site.assert_keys(0);
    assert!(site.header(0).raft_term > seen.raft_term);
}

/// Without `--initial-cluster`, each restore makes a cluster of its own.
#[test]
fn joining_hosts_that_were_each_restored_say_why_they_do_not_serve() {
    let mut site = saved_site();
    site.hosts.wipe(0);
    (site.members, site.joins) = (0..3, true);
    for nth in 0..3 {
        site.run(&format!(
            "sternpost snapshot restore saved.db --name m{nth} --data-dir volume{nth}"
        ));
    }
    site.start_all();
    let causes = ["same member ID", "this is the data of", "another cluster"];
    poll("a member names the cause", || {
        (0..3).any(|nth| causes.iter().any(|it| site.hosts.log(nth).contains(it)))
    });
}
