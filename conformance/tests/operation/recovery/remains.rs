//! Draws what is left of a cluster, passes all of it to one `snapshot restore`, and follows the
//! printed steps.
//!
//! A model knows how many writes each store has, and which writes each log has intact. The restored
//! cluster must have every write up to the first one that none of them holds.

use super::{disasters::damage_entry, hosts::poll, site::Site};
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use std::collections::{BTreeMap, BTreeSet};

/// In the second round, no log reaches back to the cluster's first entry.
const ROUNDS: usize = 2;

/// What the model knows of a host's volume. Writes are numbered from 0.
#[derive(Clone, Debug, Default)]
struct Disk {
    /// The store has at least this many writes; `None` if it is unusable.
    flushed: Option<usize>,
    /// The writes that are intact in the log.
    logged: BTreeSet<usize>,
    /// The first write of a log that began late. Only its own store is sure to lead up to it.
    begins: Option<usize>,
}

/// A cluster from its start to its recovery.
struct Round<'a> {
    name: String,
    site: &'a mut Site,
    random: &'a mut StdRng,
    voters: Vec<usize>,
    running: Vec<usize>,
    disks: BTreeMap<usize, Disk>,
    /// The snapshot file or the backups, and the number of their writes.
    archive: Option<(String, usize)>,
    /// The hosts that nothing has run on yet.
    spare: &'a mut dyn Iterator<Item = usize>,
}

pub fn live(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut site = Site::new(3);
    site.flags
        .retain(|it| !it.contains("strict-reconfig-check"));
    site.has_log_dirs = random.random_ratio(1, 3);
    if seed % 4 == 1 {
        site.etcd = site.members.clone().collect();
    }
    site.start_all();
    let (mut voters, mut spare) = (Vec::from_iter(site.members.clone()), 3..);
    for number in 0..ROUNDS {
        let held = site.written.len();
        let disk = |nth: usize| Disk {
            flushed: Some(held),
            begins: (number > 0 && nth != voters[0]).then_some(held),
            ..Disk::default()
        };
        let round = Round {
            name: format!("seed{seed}.{number}"),
            disks: voters.iter().map(|nth| (*nth, disk(*nth))).collect(),
            running: voters.clone(),
            voters,
            site: &mut site,
            random: &mut random,
            archive: None,
            spare: &mut spare,
        };
        voters = round.run();
    }
}

impl Round<'_> {
    /// Returns the hosts of the recovered cluster.
    fn run(mut self) -> Vec<usize> {
        self.write();
        let is_mixed = !self.site.etcd.is_empty();
        if is_mixed {
            self.switch_from_etcd();
        } else if self.random.random_ratio(1, 3) {
            self.add_standby();
        }
        self.write();
        if self.random.random() {
            self.restart_one();
        }
        if !is_mixed && self.random.random() {
            self.save();
        }
        self.write();
        if self.random.random() {
            self.log("compact");
            let revision = self.site.revision;
            self.site
                .etcdctl(self.running[0], &format!("compact {revision}"));
        }
        if self.random.random_ratio(1, 4) && !is_mixed {
            self.fork()
        } else {
            self.fail()
        }
        self.recover()
    }

    fn log(&self, what: &str) {
        println!("{}: {what}", self.name);
    }

    /// Writes a few keys, which all running members then have.
    fn write(&mut self) {
        let first = self.site.written.len();
        for _ in 0..self.random.random_range(2..5) {
            self.site.write(self.running[0]);
        }
        for nth in &self.running {
            self.site.wait_applied(*nth);
            let disk = self.disks.get_mut(nth).expect("it has one");
            disk.logged.extend(first..self.site.written.len());
        }
    }

    fn draw_voter(&mut self) -> usize {
        *self.voters.choose(self.random).expect("there are three")
    }

    /// A late member has its first writes from a snapshot, or from etcd's files.
    fn begin_late(&mut self, nth: usize, flushed: usize) {
        let disk = self.disks.entry(nth).or_default();
        (disk.flushed, disk.begins) = (Some(flushed), Some(self.site.written.len()));
        disk.logged.clear();
    }

    fn switch_from_etcd(&mut self) {
        for _ in 0..self.random.random_range(1..3) {
            let nth = self.site.etcd.pop().expect("three run etcd");
            self.log(&format!("switch m{nth} from etcd"));
            self.site.hosts.stop(nth);
            self.site.start_among(nth, "existing", &self.voters);
            self.site.read(nth);
            self.begin_late(nth, self.site.written.len());
        }
    }

    fn add_standby(&mut self) {
        let nth = self.spare.next().expect("there are many");
        self.log(&format!("add m{nth} as a standby"));
        let url = self.site.hosts.peer_urls(nth..nth + 1);
        let line = format!("etcdctl member add m{nth} --learner --peer-urls {url}");
        self.site.change_members(&line, self.voters[0]);
        self.running.push(nth);
        self.site.start_among(nth, "existing", &self.running);
        self.site.wait_applied(nth);
        self.begin_late(nth, 0);
    }

    /// A clean stop flushes the store.
    fn restart_one(&mut self) {
        let nth = self.draw_voter();
        self.log(&format!("restart m{nth}"));
        self.site.hosts.stop(nth);
        self.disks.entry(nth).or_default().flushed = Some(self.site.written.len());
        self.site.start_among(nth, "existing", &self.voters);
        self.site.read(nth);
    }

    fn save(&mut self) {
        let path = format!("{}-archive", self.name);
        let nth = self.running[0];
        if self.random.random() {
            self.log("save a snapshot");
            self.site.etcdctl(nth, &format!("snapshot save {path}"));
        } else {
            self.log("save a backup");
            let endpoint = self.site.hosts.endpoint(nth);
            self.site.run(&format!(
                "sternpost backup save --url {path} --endpoints {endpoint}"
            ));
        }
        self.archive = Some((path, self.site.written.len()));
    }

    fn kill_all(&mut self) {
        self.disks.keys().for_each(|nth| self.site.hosts.kill(*nth));
    }

    /// Two voters lose the very last write, and elect a leader without it.
    fn fork(&mut self) {
        let holder = self.draw_voter();
        self.log(&format!("revert all voters but m{holder}"));
        let reverted = Vec::from_iter(self.voters.iter().copied().filter(|it| *it != holder));
        let copy = |nth| format!("{}-copy{nth}", self.name);
        for nth in &reverted {
            self.site
                .hosts
                .copy_volume(*nth, &self.site.hosts.path(&copy(nth)));
        }
        self.site.write(holder);
        self.site.wait_applied(holder);
        let copies = Vec::from_iter(reverted.iter().map(|nth| (*nth, copy(nth))));
        let disk = self.disks.entry(holder).or_default();
        disk.logged.insert(self.site.written.len() - 1);
        self.kill_all();
        for (nth, copy) in copies {
            self.site
                .hosts
                .put_volume(nth, &self.site.hosts.path(&copy));
            self.site.start_among(nth, "existing", &self.voters);
        }
        reverted.iter().for_each(|nth| drop(self.site.read(*nth)));
        self.kill_all();
    }

    /// One member may fall behind. Then all are killed, and their disks are harmed.
    fn fail(&mut self) {
        if self.random.random() {
            let behind = self
                .running
                .remove(self.random.random_range(1..self.running.len()));
            self.log(&format!("m{behind} falls behind"));
            self.site.hosts.kill(behind);
        }
        self.write();
        self.kill_all();
        let mut hosts = Vec::from_iter(self.disks.keys().copied());
        hosts.shuffle(self.random);
        for (position, nth) in hosts.into_iter().enumerate() {
            // One host remains, and without an archive, its store does too.
            let harms: &[&str] = match position {
                0 if self.site.etcd.contains(&nth) => &["keep"],
                _ if self.site.etcd.contains(&nth) => &["keep", "host"],
                0 if self.archive.is_some() => &["entry", "CURRENT", "store", "zero"],
                0 => &["keep", "entry", "CURRENT"],
                _ => &[
                    "entry", "CURRENT", "log", "store", "zero", "host", "host", "host",
                ],
            };
            let harm = harms.choose(self.random).expect("there are some");
            self.harm(nth, harm);
        }
    }

    fn harm(&mut self, nth: usize, harm: &str) {
        self.log(&format!("m{nth}: {harm}"));
        let (site, volume) = (&mut *self.site, format!("volume{nth}"));
        let disk = self.disks.get_mut(&nth).expect("it has one");
        let in_stores =
            |line| format!("for dir in {volume}/member/state*; do (cd $dir && {line}); done");
        match harm {
            "keep" => {}
            "CURRENT" => drop(site.run(&in_stores(": >CURRENT"))),
            "entry" => {
                // The backups don't record the term of their last entry, so a log must.
                let last_archived = self.archive.as_ref().map(|it| it.1 - 1);
                let writes = disk.logged.iter().copied();
                let writes = Vec::from_iter(writes.filter(|it| Some(*it) != last_archived));
                let write = *writes.choose(self.random).expect("it has several");
                damage_entry(&site.hosts.volume(nth), &site.written[write]);
                disk.logged.remove(&write);
                // Damage that no later write vouches for looks like the end of the log.
                disk.logged
                    .retain(|it| *it < write || writes.last() > Some(&(write + 1)));
            }
            "log" => {
                site.run(&format!("rm -rf {volume}/log/* {volume}/member/wal"));
                disk.logged.clear();
            }
            "store" | "zero" => {
                let zero = "for file in MANIFEST-*; do shred -n0 -zx $file; done";
                site.run(&in_stores(if harm == "zero" { zero } else { "rm -r ./*" }));
                disk.flushed = None;
                disk.logged.retain(|it| Some(*it) != disk.begins);
            }
            _ => {
                site.hosts.wipe(nth);
                site.lost
                    .insert(nth, self.spare.next().expect("there are many"));
                self.disks.remove(&nth);
            }
        }
    }

    /// The number of writes that the remains can yield.
    fn promised(&self) -> usize {
        let stores = self.disks.values().filter_map(|it| it.flushed);
        let base = stores.chain(self.archive.iter().map(|it| it.1)).max();
        let is_logged = |write: &usize| self.disks.values().any(|it| it.logged.contains(write));
        (base.expect("one remains")..)
            .find(|it| !is_logged(it))
            .expect("logs end")
    }

    /// Runs a restore. If it stops, the operator gives up a log that continues nothing. Only etcd's data
    /// may leave a choice, and the operator then takes the highest revision.
    fn restore(&self, line: &str) -> String {
        let output = self.site.shell(line);
        if output.code == 0 {
            return output.errors;
        }
        self.log(&output.errors);
        let is_choice = output.errors.contains("several histories");
        assert!(!is_choice || !self.site.etcd.is_empty(), "{output:?}");
        let revision = |line: &str| {
            let (_, rest) = line.split_once("at revision ")?;
            rest.split(',').next()?.parse::<i64>().ok()
        };
        let lines = Vec::from_iter(output.errors.lines());
        let commands = lines
            .windows(2)
            .filter(|it| it[1].starts_with("  sternpost"));
        let chosen = commands.max_by_key(|it| revision(it[0]));
        self.site.run(chosen.expect(&output.errors)[1]).errors
    }

    /// Restores into the volume of a remaining host, as if that were a mount point.
    fn recover(self) -> Vec<usize> {
        let mut hosts = Vec::from_iter(self.disks.keys().copied());
        hosts.shuffle(self.random);
        let (target, has_log_dirs) = (hosts[0], self.site.has_log_dirs);
        self.site.run(&format!(
            "cd volume{target} && mv member old && if [ -d log ]; then mv log old-log; fi"
        ));
        let mut words = Vec::from_iter(self.archive.iter().map(|it| it.0.clone()));
        for nth in hosts {
            let (dir, log) = if nth == target {
                ("/old", "old-log")
            } else {
                ("", "log")
            };
            words.push(format!("volume{nth}{dir}"));
            words.extend(has_log_dirs.then(|| format!("--source-wal-dir volume{nth}/{log}")));
        }
        words.extend(has_log_dirs.then(|| format!("--wal-dir volume{target}/log")));
        let line = format!(
            "sternpost snapshot restore {} --name m{target} --data-dir volume{target}",
            words.join(" ")
        );
        let printed = self.restore(&line);
        self.log(&format!("{line}\n{printed}"));
        self.site.etcd.clear();
        let voters = self.site.follow(&printed);
        self.site.lost.clear();
        self.site.run(&format!("rm -rf volume{target}/old*"));

        let (keys, promised) = (self.site.read(target), self.promised());
        let kept = self
            .site
            .written
            .iter()
            .take_while(|it| keys.contains(*it))
            .count();
        assert!(
            kept >= promised,
            "{kept} of {promised} writes are back: {:?}",
            self.disks
        );
        self.site.written.truncate(kept);
        voters.iter().for_each(|nth| self.site.assert_keys(*nth));
        let list = format!(
            "etcdctl member list --endpoints {}",
            self.site.hosts.endpoint(target)
        );
        poll("three members vote", || {
            let members = self.site.shell(&list).answer;
            members.lines().filter(|it| it.ends_with("false")).count() == 3
        });
        voters
    }
}
