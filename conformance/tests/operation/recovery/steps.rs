//! The disasters, and the operator's reactions. Each step leaves a cluster that heals, and sets the
//! keys that it must then have.

use super::hosts::{MEMBERS, poll, tool};
use super::world::World;
use rand::seq::IndexedRandom as _;
use sternpost_conformance::backup_tool::BackupTool;

/// The start of the advice to empty a volume.
const EMPTY: &str = "empty th";

/// The remedy for a copy from before a restore.
const MOVE_AWAY: &str = "member away and add this member to it";

impl World {
    /// Starts a member on any earlier copy of any volume. The operator empties it only if told to.
    pub fn start_copy(&mut self) {
        let nth = self.any_member();
        self.write(nth);
        let copy = self.copies.choose(&mut self.random).expect("there is one");
        self.hosts.put_volume(nth, copy);
        let earlier = self.hosts.log(nth).len();
        self.hosts.start(nth, &[]);
        let is_advised = |world: &Self| {
            let log = &world.hosts.log(nth)[earlier..];
            log.contains(EMPTY) || log.contains(MOVE_AWAY)
        };
        poll("the cluster heals or names a remedy", || {
            self.is_healthy() || is_advised(self)
        });
        if is_advised(self) {
            self.hosts.wipe(nth);
            self.hosts.start(nth, &[]);
        }
    }

    /// Starts a copy as another cluster with the same backup location. The idle original is then
    /// lost, and must come back with its own keys.
    pub fn start_clone(&mut self) {
        self.wait_archived();
        let (owner, clone) = (self.keep_copy(), MEMBERS.end);
        self.hosts
            .put_volume(clone, self.copies.last().expect("it was just made"));
        let mut flags = self.hosts.join(clone..clone + 1);
        // With the name of a third member, the copy waits even if its original answers late.
        flags.push(format!("--name=m{}", (owner + 1) % MEMBERS.end));
        let earlier = self.hosts.log(clone).len();
        self.hosts.launch(clone, &flags);
        poll("the copy names a remedy", || {
            self.hosts.log(clone)[earlier..].contains(EMPTY)
        });
        self.hosts.kill(clone);
        flags.push("--force-new-cluster".to_owned());
        self.hosts.launch(clone, &flags);
        let revision = self.put(clone, &"of the clone".into()).revision;
        self.hosts.wait_archived(clone..clone + 1, revision);
        self.hosts.wipe(clone);
        let listed = BackupTool::default().fails(&[
            "backup",
            "extract",
            &self.hosts.path("backups"),
            "--prefix=",
        ]);
        assert!(listed.contains("several histories"), "{listed}");
        self.wipe_all();
        self.start_all(&[]);
    }

    /// The client has seen writes that the recovered cluster lacks.
    pub fn recover_from_member(&mut self) {
        let kept = self.expected.clone();
        self.lose_quorum_and_recover(&["--from=member"]);
        self.expected = kept;
    }

    /// The backups have writes that the surviving member lacks.
    pub fn recover_from_backups(&mut self) {
        self.lose_quorum_and_recover(&[]);
    }

    /// The first restored cluster serves the client, but never finishes a backup.
    pub fn abandon_restore(&mut self) {
        self.wait_archived();
        let kept = self.expected.clone();
        self.wipe_all();
        self.start_all(&["--sternpost-backup-bandwidth=1".to_owned()]);
        self.check();
        self.wipe_all();
        self.start_all(&[]);
        self.expected = kept;
    }

    /// Goes back to one backup twice. That backup doesn't show the revisions after it.
    pub fn restore_twice(&mut self) {
        // The member that is asked for the snapshot must have all writes.
        self.read(0);
        let url = self.hosts.path(&format!("manual{}", self.copies.len()));
        tool(&[
            "backup",
            "save",
            "--url",
            &url,
            "--endpoints",
            &self.hosts.endpoint(0),
        ]);
        let kept = self.expected.clone();
        for _ in 0..2 {
            self.check();
            self.wait_archived();
            self.wipe_all();
            // Otherwise the second restore counts as a leftover flag.
            let repeats = "--sternpost-if-backups-exist=ignore".to_owned();
            self.start_all(&[format!("--sternpost-restore-url={url}"), repeats]);
            self.expected.clone_from(&kept);
        }
    }

    /// One member stops, the others go on, and then both lose their volumes.
    fn lose_quorum_and_recover(&mut self, flags: &[&str]) {
        self.wait_archived();
        let survivor = self.any_member();
        self.read(survivor);
        self.hosts.kill(survivor);
        self.write((survivor + 1) % MEMBERS.end);
        self.wait_archived();
        for lost in MEMBERS.filter(|nth| *nth != survivor) {
            self.hosts.wipe(lost);
        }
        self.start_all(&[]);
        let join = self.hosts.peer_urls(MEMBERS);
        let words = [&["cluster", "recover", "--yes", "--join", &join], flags].concat();
        // On a busy machine, a member may answer the command too late, before or after its restart.
        poll("the recovery succeeds", || {
            BackupTool::default().run(&words).code == 0 || self.is_healthy()
        });
    }
}
