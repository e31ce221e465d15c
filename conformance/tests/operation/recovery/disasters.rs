//! Draws disasters, and knows how many writes each remaining copy must still have.
//!
//! After a recovery, the keys must be a prefix of the acknowledged writes that is at least as long
//! as the longest intact copy. Any other set of keys has lost a write, or has merged two histories.
//! A client watches throughout. Its cache must equal the store, and it must see no term fall.

use super::{
    hosts::{copy_dir, poll},
    site::Site,
};
use bytes::Bytes;
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use std::{fs, os::unix::fs::FileExt as _, path::Path};
use sternpost_conformance::disk::wal::records;

const ROUNDS: usize = 2;

/// A member's directory, or a copy of it.
#[derive(Clone, Debug)]
struct Disk {
    path: String,
    host: usize,
    /// It has at least this many of the acknowledged writes.
    held: usize,
    /// Its store has at least this many.
    flushed: usize,
}

/// One disaster, and the recovery from it.
struct Round<'a> {
    name: String,
    site: &'a mut Site,
    random: &'a mut StdRng,
    running: Vec<usize>,
    /// The number of writes that each member is known to have.
    held: Vec<usize>,
    /// Everything that the operator can still read.
    disks: Vec<Disk>,
    /// An intact disk that the operator finds only after the recovery.
    mislaid: Option<Disk>,
    /// The number of writes at the time when a leader logged others without a quorum.
    deposed_at: Option<usize>,
}

pub fn live(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut site = Site::new(if random.random_ratio(1, 3) { 1 } else { 3 });
    site.joins = random.random_ratio(1, 5);
    if random.random() {
        site.flags
            .extend(["--snapshot-count=4", "--snapshot-catchup-entries=2"].map(str::to_owned));
    }
    let backups = random
        .random_ratio(1, 3)
        .then(|| site.hosts.path("backups"));
    site.flags.extend(
        backups
            .iter()
            .map(|url| format!("--sternpost-backup-url={url}")),
    );
    site.start_all();
    site.start_watcher();
    for number in 0..ROUNDS {
        let round = Round {
            name: format!("seed{seed}.{number}"),
            running: site.members.clone().collect(),
            held: vec![0; site.members.len()],
            site: &mut site,
            random: &mut random,
            disks: Vec::new(),
            mislaid: None,
            deposed_at: None,
        };
        round.run(backups.as_deref());
    }
}

impl Round<'_> {
    fn run(mut self, backups: Option<&str>) {
        poll("the members are ready", || {
            self.running
                .iter()
                .all(|nth| self.site.hosts.is_ready(*nth))
        });
        self.write();
        // Otherwise nothing remembers the later writes, or the reverted member is replaced.
        let is_noticed = backups.is_some() || self.running.len() > 1 && !self.site.joins;
        if self.random.random_ratio(1, 3) && is_noticed {
            self.log("roll back");
            self.site.roll_back(backups.is_some());
            self.write();
        }
        let snapshots: Vec<Disk> = self
            .site
            .members
            .clone()
            .map(|nth| self.snapshot(nth))
            .collect();
        let copy = self.random.random_ratio(1, 2).then(|| self.copy_in_use());
        if self.random.random_ratio(1, 3) {
            self.log("save a snapshot during an alarm");
            let mut file = self.disk("alarmed", 0);
            file.held = self.site.written.len();
            self.site.save_during_alarm(&file.path);
            self.disks.push(file);
        }
        self.weaken();
        self.write();
        let mut archived = 0;
        if backups.is_some() {
            self.site
                .hosts
                .wait_archived(self.site.members.clone(), self.site.revision);
            archived = self.site.written.len();
            self.write();
        }
        let volumes = self.cut_power();
        if let Some(copy) = copy {
            self.finish_copy(copy, &volumes);
        }
        let is_reverted = self.random.random_ratio(1, 5);
        for (volume, snapshot) in volumes.into_iter().zip(&snapshots) {
            self.harm(volume, snapshot, is_reverted);
        }
        if self.disks.iter().all(|it| it.held == 0) {
            self.disks.push(snapshots[0].clone());
        }
        self.recover(backups, archived);
    }

    fn log(&self, what: &str) {
        println!("{}: {what}", self.name);
    }

    /// Writes a few keys, which all running members then have.
    fn write(&mut self) {
        for _ in 0..self.random.random_range(1..5) {
            self.site.write(self.running[0]);
        }
        for &nth in &self.running {
            self.site.assert_keys(nth);
            self.held[nth] = self.site.written.len();
        }
        self.site.wait_cached(self.running[0]);
    }

    fn disk(&self, kind: &str, host: usize) -> Disk {
        let path = self.site.hosts.path(&format!("{}-{kind}{host}", self.name));
        Disk {
            path,
            host,
            held: self.held[host],
            flushed: 0,
        }
    }

    fn snapshot(&self, nth: usize) -> Disk {
        let disk = self.disk("snapshot", nth);
        self.site.hosts.copy_volume(nth, &disk.path);
        disk
    }

    /// Copies a member's files in any order, while a client writes. Some may be gone by their turn.
    fn copy_in_use(&mut self) -> Disk {
        self.log("copy a directory in use");
        let nth = self.random.random_range(self.site.members.clone());
        let (disk, from) = (self.disk("copy", nth), self.site.hosts.volume(nth));
        let listed = self.site.shell(&format!(
            "mkdir {} && cd {from} && find . -type f | sort",
            disk.path
        ));
        let mut files: Vec<&str> = listed.answer.lines().collect();
        files.shuffle(&mut StdRng::seed_from_u64(self.random.random()));
        for part in files.chunks(files.len().div_ceil(3)) {
            self.site.shell(&format!(
                "cd {from} && cp -a --parents --sparse=always {} {}",
                part.join(" "),
                disk.path
            ));
            (0..3).for_each(|_| self.site.write(nth));
        }
        disk
    }

    /// Either copies the stopped member over the first copy, or takes that as it is.
    fn finish_copy(&mut self, mut copy: Disk, volumes: &[Disk]) {
        let is_repeated = self.random.random();
        if is_repeated {
            self.log("copy it again");
            copy_dir(&volumes[copy.host].path, &copy.path);
            copy.held = volumes[copy.host].held;
        }
        let checked = self.site.shell(&format!("sternpost check {}", copy.path));
        if checked.code != 0 {
            assert!(!is_repeated, "{}", checked.errors);
            copy.held = 0;
        }
        self.disks.push(copy);
    }

    /// May leave a member behind: with fewer writes, or with more that were never acknowledged.
    fn weaken(&mut self) {
        let draw = self.random.random_range(0..6);
        if self.running.len() == 1 || draw > 2 {
            return;
        }
        let behind = (self.site.leader() + draw) % self.running.len();
        self.running.retain(|nth| *nth != behind);
        if draw > 0 {
            return self.site.hosts.kill(behind);
        }
        self.log("depose the leader");
        self.site.depose(behind, &self.name);
        self.deposed_at = Some(self.site.written.len());
    }

    /// Ends all processes, and takes their disks out. The last host may have a battery. On the
    /// others, the store loses what it has not flushed, and the log ends in a torn write.
    fn cut_power(&mut self) -> Vec<Disk> {
        let mut disks: Vec<Disk> = self
            .site
            .members
            .clone()
            .map(|nth| self.disk("disk", nth))
            .collect();
        let has_battery = self.random.random_ratio(1, 3);
        for disk in disks.iter_mut().rev() {
            if has_battery && disk.host == 0 && self.site.hosts.stop(0) {
                disk.flushed = disk.held;
            }
            self.site.hosts.kill(disk.host);
            fs::rename(self.site.hosts.volume(disk.host), &disk.path).expect("the volume is ours");
        }
        for disk in disks.iter().filter(|it| it.flushed == 0) {
            let last = records(&segment(&disk.path))
                .pop()
                .expect("there is a header");
            overwrite(&disk.path, last.offset + last.bytes, b"\x40\0\0\0\x04torn");
        }
        let checked = self
            .site
            .shell(&format!("sternpost check {} -w json", disks[0].path));
        let found: serde_json::Value =
            serde_json::from_str(&checked.answer).expect(&checked.errors);
        assert!(
            checked.code == 0 && found["keys"].as_u64() >= Some(disks[0].held as u64),
            "{checked:?} hides writes of {:?}",
            disks[0]
        );
        disks
    }

    fn harm(&mut self, mut disk: Disk, snapshot: &Disk, is_reverted: bool) {
        let harms = [
            "keep a disk",
            "keep a disk",
            "lose a disk",
            "lose a disk",
            "revert",
            "damage a log",
            "damage a log",
            "lose a log",
            "lose a store",
        ];
        let harm = if is_reverted {
            "revert"
        } else {
            harms.choose(self.random).expect("there are some")
        };
        self.log(harm);
        match harm {
            "keep a disk" => {}
            "lose a disk" | "revert" => {
                self.disks
                    .extend((harm == "revert").then(|| snapshot.clone()));
                self.mislaid = Some(disk);
                return;
            }
            "damage a log" => {
                let nth = self.random.random_range(snapshot.held - 1..disk.held);
                damage_entry(&disk.path, &self.site.written[nth]);
                disk.held = disk.flushed.max(nth);
            }
            "lose a log" => {
                self.site.shell(&format!("rm -r {}/member/wal", disk.path));
                disk.held = disk.flushed;
            }
            _ => {
                self.site
                    .shell(&format!("rm -r {}/member/state*", disk.path));
                disk.held = 0;
            }
        }
        self.disks.push(disk);
    }

    fn recover(mut self, backups: Option<&str>, archived: usize) {
        self.disks.shuffle(self.random);
        let paths: Vec<&str> = self.disks.iter().map(|it| it.path.as_str()).collect();
        let backups = backups
            .map(|url| format!("--backup-url {url}"))
            .unwrap_or_default();
        let line = format!("sternpost check {} {backups}", paths.join(" "));
        let mut printed = self.site.shell(&line).errors;
        assert!(
            printed.contains("The newest data") || printed.contains("The data"),
            "{printed}"
        );
        let is_behind = !printed.contains(&format!("at revision {}.", self.site.revision));
        let is_one_of_several = printed.contains("The data") && self.site.members.len() > 1;
        if is_behind || self.deposed_at.is_some() || is_one_of_several {
            printed = self.site.shell(&format!("{line} --restore")).errors;
        }
        let is_restore = printed.contains("snapshot restore");
        self.log(if is_restore { "restore" } else { "restart" });
        let acknowledged = self.site.written.clone();
        let kept = self.follow(&printed, archived);
        if self.random.random_ratio(1, 3) && is_restore {
            self.log("give that up, and restore again");
            self.running
                .iter()
                .for_each(|nth| self.site.hosts.wipe(*nth));
            self.site.run("rm -r restored-*");
            self.site.written = acknowledged;
            assert_eq!(self.follow(&printed, archived), kept);
        }
        if let Some(disk) = self.mislaid.take().filter(|it| it.held > kept) {
            self.find_again(&disk);
        }
    }

    /// Follows the printed steps, and returns the number of acknowledged writes that are back.
    fn follow(&mut self, printed: &str, archived: usize) -> usize {
        self.site.follow(printed);
        self.site.wait_cached(0);
        let mut keys = self.site.read(0);
        let kept = self
            .site
            .written
            .iter()
            .take_while(|key| keys.remove(*key))
            .count();
        let promised = self
            .disks
            .iter()
            .map(|it| it.held)
            .fold(archived, usize::max);
        assert!(
            kept >= promised,
            "{kept} of {promised} writes are back: {:?}\n{printed}",
            self.disks
        );
        let is_of_deposed =
            |key: &Bytes| key.starts_with(b"unacknowledged") && self.deposed_at == Some(kept);
        assert!(
            keys.iter().all(is_of_deposed),
            "{keys:?} are of another history\n{printed}"
        );
        self.site.written.truncate(kept);
        self.site.written.extend(keys);
        self.running = self.site.members.clone().collect();
        self.write();
        kept
    }

    /// A disk turns up with writes that the recovery has given up. `check` must report them, and the
    /// disk's member must not bring them into the new cluster.
    fn find_again(&mut self, old: &Disk) {
        self.log("find a disk again");
        let new = self.disk("recovered", old.host);
        self.site.hosts.kill(old.host);
        copy_dir(&self.site.hosts.volume(old.host), &new.path);
        let checked = self
            .site
            .shell(&format!("sternpost check {} {}", old.path, new.path));
        assert!(
            checked.code == 1 && checked.errors.contains("several histories"),
            "{checked:?}"
        );
        self.running.retain(|nth| *nth != old.host);
        if self.running.is_empty() {
            self.site.follow(&checked.errors);
            return self.site.wait_cached(0);
        }
        self.site.hosts.put_volume(old.host, &old.path);
        let earlier = self.site.hosts.log(old.host).len();
        self.site.start(old.host, "new");
        poll("the old member is refused", || {
            let log = self.site.hosts.log(old.host);
            [
                "cluster ID mismatch",
                "another cluster",
                "from before that restore",
            ]
            .iter()
            .any(|it| log[earlier..].contains(it))
        });
        self.write();
        self.site.hosts.put_volume(old.host, &new.path);
        self.site.start(old.host, "new");
    }
}

/// Changes a byte of the log entry that wrote a key, unless that arrived in a snapshot.
pub fn damage_entry(dir: &str, key: &[u8]) {
    let bytes = segment(dir);
    let end = records(&bytes).last().map_or(0, |it| it.offset + it.bytes);
    if let Some(offset) = bytes[..end].windows(key.len()).position(|it| it == key) {
        overwrite(dir, offset, b"?");
    }
}

/// The log of these few writes has one segment.
fn segment_path(dir: &str) -> String {
    let is_separate = Path::new(dir).join("log").exists();
    let log = if is_separate { "log" } else { "member/wal" };
    format!("{dir}/{log}/0000000000000001.log")
}

fn segment(dir: &str) -> Vec<u8> {
    fs::read(segment_path(dir)).expect("there is a log")
}

fn overwrite(dir: &str, offset: usize, bytes: &[u8]) {
    let file = fs::File::options().write(true).open(segment_path(dir));
    file.and_then(|it| it.write_all_at(bytes, offset as u64))
        .expect("the log is ours");
}
