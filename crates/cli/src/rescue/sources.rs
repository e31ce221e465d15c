//! Reads everything that the operator has named, and lists the states that it can yield.

use super::{
    candidate::{Base, Candidate, Condition},
    combine,
    directory::Directory,
    file::SnapshotFile,
    history::Changes,
    plan::{self, Goal, Plan, UnreachedLog},
    stand_in::{StandIn, Unconvertible, etcd_may_have_run},
};
use crate::{
    backup::{Backups, IdentityFlag},
    failure::Failure,
    print,
};
use anyhow::{Context as _, anyhow};
use std::{
    fs,
    ops::{ControlFlow, RangeInclusive},
    path::{Path, PathBuf},
    sync::Arc,
};
use sternpost_backup::Location;
use sternpost_datadir::{
    inventory::{Holding, Inventory, check_vacant},
    snapshot::{File, Keyless, NoSpace},
    takeover::log_files,
};
use sternpost_raft::{IntactLog, NewestState, wal::Contents};
use sternpost_storage::{ReadView, layout};

/// The arguments that name the sources.
pub struct Arguments<'a> {
    /// Directories of members, of logs or of backups, URLs of backups, and snapshot files.
    pub paths: &'a [PathBuf],
    /// The log directory of each member's directory, or none at all.
    pub wal_dirs: &'a [PathBuf],
    /// The name of the flag for `wal_dirs`.
    pub wal_flag: &'static str,
    /// A further backup location.
    pub backup_url: Option<&'a str>,
    pub timeline: Option<u64>,
    pub identity: &'a IdentityFlag,
    /// Whether the data of earlier members in a data directory counts too.
    pub reads_retired: bool,
    /// Whether a snapshot needs its SHA-256.
    pub checks_hash: bool,
    /// The word that begins each line about damage.
    pub damage_label: &'static str,
}

/// The sources, which stay open and locked.
#[derive(Default)]
pub struct Sources {
    pub directories: Vec<Directory>,
    pub files: Vec<SnapshotFile>,
    /// Each backup location with its URL.
    pub locations: Vec<(String, Backups)>,
    /// The states that they yield. Of equal states, the first is the easiest to use.
    pub candidates: Vec<Candidate>,
    /// Whether any source is damaged.
    pub has_damage: bool,
    /// The highest revision in any source.
    pub known_revision: i64,
    /// The question that a restore must ask, if a rollback has lost writes that no candidate has.
    pub rollback: Option<String>,
    unreached: Vec<UnreachedLog>,
}

impl Sources {
    /// Reads all sources completely, except the backups, and reports their faults.
    pub fn read(given: &Arguments<'_>) -> Result<Self, Failure> {
        let mut sources = Self::default();
        let dirs = sources.add_archives(given).map_err(Failure::work)?;
        if ![0, dirs.len()].contains(&given.wal_dirs.len()) {
            return Err(Failure::Arguments(format!(
                "pass one {} for each data directory, or none",
                given.wal_flag
            )));
        }
        for (nth, dir) in dirs.into_iter().enumerate() {
            let wal = given.wal_dirs.get(nth).map(PathBuf::as_path);
            sources
                .add_data_dir(dir, wal, given)
                .map_err(Failure::work)?;
        }
        sources.add_replaced().map_err(Failure::work)?;
        sources.combine();
        sources.add_changes().map_err(Failure::work)?;
        Ok(sources)
    }

    /// Decides what to do.
    pub fn plan(&self, goal: Goal) -> Plan<'_> {
        plan::plan(&self.candidates, &self.unreached, goal)
    }

    /// Builds the state of a candidate that consists of directories again.
    pub(super) fn view(&self, candidate: &Candidate) -> anyhow::Result<Arc<ReadView>> {
        let store = match candidate.base {
            Base::Store(nth) => Some(self.directories[nth].store()),
            _ => None,
        };
        let logs = combine::logs(&self.directories, &candidate.logs);
        let view = IntactLog::replay(&logs, store.as_ref())?.map(|it| it.view);
        let view = view.filter(|it| it.point().index == candidate.history.last.index);
        view.with_context(|| format!("{} has changed, or its disk is failing", candidate.name))
    }

    /// Adds the snapshots and the backups. Returns the other paths.
    fn add_archives<'a>(&mut self, given: &Arguments<'a>) -> anyhow::Result<Vec<&'a Path>> {
        let open = |url: &str| {
            Backups::open(
                &Location::parse(url)?,
                given.timeline,
                given.identity.keys()?,
            )
        };
        let mut dirs = Vec::new();
        for path in given.paths {
            let url = path.to_string_lossy();
            if url.contains("://") {
                self.add_backups(&url, open(&url)?)?;
            } else if path.is_file() {
                self.add_file(path, None, given)?;
            } else if layout::member(path).exists() || find(path, None)?.holding != Holding::Nothing
            {
                dirs.push(path.as_path());
            } else {
                match open(&url)? {
                    backups if backups.timelines().next().is_none() => dirs.push(path.as_path()),
                    backups => self.add_backups(&url, backups)?,
                }
            }
        }
        if let Some(url) = given.backup_url {
            self.add_backups(url, open(url)?)?;
        }
        Ok(dirs)
    }

    /// Adds the timelines that no other has replaced.
    fn add_backups(&mut self, url: &str, backups: Backups) -> anyhow::Result<()> {
        let count = self.candidates.len();
        for timeline in backups.catalog.current(&backups.scope) {
            eprintln!("{timeline}");
            let highest = backups.catalog.highest_revision(&timeline.lineage);
            self.known_revision = self.known_revision.max(highest);
            let candidate = Candidate::of_backups(url, self.locations.len(), &backups, timeline)?;
            self.candidates.extend(candidate);
        }
        if self.candidates.len() == count {
            eprintln!("warning: {url} has no restorable backup; name each snapshot file itself");
        }
        self.locations.push((url.to_owned(), backups));
        Ok(())
    }

    /// Adds each replaced timeline that has later writes, if another source is on it. Reports the rest.
    fn add_replaced(&mut self) -> anyhow::Result<()> {
        let named = Vec::from_iter(self.candidates.iter().map(|it| it.history.timeline()));
        for (nth, (url, backups)) in self.locations.iter().enumerate() {
            let mut left_out = backups.left_out();
            for it in left_out.extract_if(.., |it| named.contains(&it.timeline.id)) {
                eprintln!("{}", it.timeline);
                let candidate = Candidate::of_backups(url, nth, backups, it.timeline)?;
                self.candidates.extend(candidate);
            }
            self.rollback = backups.report(url, &left_out).or(self.rollback.take());
        }
        Ok(())
    }

    /// Adds a snapshot file, or the database in the directory of an etcd `member`.
    fn add_file(
        &mut self,
        argument: &Path,
        member: Option<Inventory>,
        given: &Arguments<'_>,
    ) -> anyhow::Result<()> {
        let database = member.as_ref().map(|it| layout::etcd_database(&it.member));
        let path = database.as_deref().unwrap_or(argument);
        let checks_hash = given.checks_hash && member.is_none();
        // A file that this user may not read is not damaged.
        fs::File::open(path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        let read = File::open(path).and_then(|file| {
            eprintln!(
                "checking {}: {}",
                path.display(),
                print::length(file.bytes())
            );
            checks_hash.then(|| file.check()).transpose()?;
            SnapshotFile::read(argument, member, file, self.files.len())
        });
        match read {
            Ok((file, candidate)) => {
                self.files.push(file);
                self.candidates.push(candidate);
            }
            Err(error) if error.is::<NoSpace>() => return Err(error),
            Err(error) => self.report(&format!("{error}; the file is left out"), given),
        }
        Ok(())
    }

    fn add_data_dir(
        &mut self,
        dir: &Path,
        wal: Option<&Path>,
        given: &Arguments<'_>,
    ) -> anyhow::Result<()> {
        match Some(layout::retired(dir)).filter(|it| it.is_dir()) {
            Some(retired) if given.reads_retired && find(&retired, None)?.has_store() => {
                let wal = wal.map(layout::retired).filter(|it| it.is_dir());
                self.add_member(&retired, find(&retired, wal.as_deref())?, given)?;
            }
            Some(retired) => eprintln!(
                "{} has the data of an earlier member, which was not read",
                retired.display()
            ),
            None => {}
        }
        let found = find(dir, wal)?;
        if found.holding == Holding::Nothing {
            return self.report_vacant(dir, &found, given);
        }
        self.add_member(dir, found, given)
    }

    /// Says what is in a directory that yields no state.
    fn report_vacant(
        &mut self,
        dir: &Path,
        found: &Inventory,
        given: &Arguments<'_>,
    ) -> anyhow::Result<()> {
        let has_log = |dir: &&Path| log_files(dir).is_ok_and(|it| !it.is_empty());
        if let Some(wal) = [found.wal.as_path(), dir].into_iter().find(has_log) {
            let loss = format!(
                "etcd's log in {} is left out, because it can't be read without its database: keep a copy of it, because it may have writes that the other sources lack",
                wal.display()
            );
            self.report(&loss, given);
        } else {
            check_vacant(dir)?;
            eprintln!("{} contains no member's data and no backups", dir.display());
        }
        Ok(())
    }

    /// Adds Sternpost's data or etcd's. If a directory has both, the higher revision counts.
    fn add_member(
        &mut self,
        dir: &Path,
        found: Inventory,
        given: &Arguments<'_>,
    ) -> anyhow::Result<()> {
        found.readable_bytes()?;
        let mut read = None;
        if found.holding != Holding::Etcd {
            found.check_ours(dir)?;
            read = Some(Directory::read(
                dir,
                found.clone(),
                StandIn::of_store(&found)?,
            )?);
        }
        if read.is_none() || etcd_may_have_run(&found) {
            let revision = |it: &(Directory, _)| it.0.state.map(|it| it.point.revision);
            match (StandIn::of_etcd(&found)?, &read) {
                (Ok(stand_in), ours) => {
                    let of_etcd = Directory::read(dir, found.clone(), Some(stand_in))?;
                    let is_newer = ours
                        .as_ref()
                        .is_none_or(|it| revision(&of_etcd) > revision(it));
                    if ours.is_some() {
                        let older = if is_newer { "Sternpost's" } else { "etcd's" };
                        eprintln!(
                            "warning: {} has data of both servers: {older} is left out, because its revision is not higher",
                            dir.display()
                        );
                    }
                    read = is_newer.then_some(of_etcd).or(read);
                }
                (Err(Unconvertible(error)), Some(_)) => {
                    eprintln!(
                        "warning: etcd's files in {} are left out: {error}",
                        dir.display()
                    );
                }
                (Err(Unconvertible(error)), None) => {
                    self.report(
                        &format!("etcd's log in {} is left out: {error}", found.wal.display()),
                        given,
                    );
                    self.add_file(dir, Some(found), given)?;
                }
            }
        }
        if let Some((directory, state)) = read {
            self.add_directory(directory, state, given);
        }
        Ok(())
    }

    fn add_directory(
        &mut self,
        directory: Directory,
        state: Option<NewestState>,
        given: &Arguments<'_>,
    ) {
        directory
            .damage
            .iter()
            .for_each(|it| self.report(it, given));
        directory.notes().for_each(|it| eprintln!("warning: {it}"));
        let (nth, name) = (self.directories.len(), directory.path.display().to_string());
        let condition = match directory.can_start() {
            true => Condition::Intact,
            false if directory.damage.is_empty() => Condition::Marked,
            false => Condition::Damaged,
        };
        self.candidates.extend(state.map(|state| {
            let base = state.flushed.map_or(Base::Empty, |_| Base::Store(nth));
            Candidate {
                logs: vec![nth],
                ..Candidate::of_state(name, base, condition, state, directory.identity())
            }
        }));
        self.directories.push(directory);
    }

    fn report(&mut self, damage: &str, given: &Arguments<'_>) {
        self.has_damage = true;
        eprintln!("{}: {damage}", given.damage_label);
    }

    /// Adds the states that need several sources, and notes the logs that none reaches.
    fn combine(&mut self) {
        let directories = &self.directories;
        for candidate in self
            .candidates
            .iter_mut()
            .filter(|it| it.history.cluster_id == 0)
        {
            // Only logs have the cluster ID.
            let mut owners = directories.iter().map(Directory::identity);
            let peer =
                owners.find(|owner| candidate.members.iter().any(|it| it.0 == owner.member_id));
            candidate
                .history
                .set_cluster(peer.map_or(0, |it| it.cluster_id));
        }
        let is_archive = |it: &mut Candidate| matches!(it.base, Base::File(_) | Base::Backups(_));
        let mut archives: Vec<_> = self.candidates.extract_if(.., is_archive).collect();
        for archive in &mut archives {
            combine::add_tail(directories, &self.candidates, archive);
        }
        for (head, directory) in directories.iter().enumerate() {
            let combined = combine::with_store(directories, &self.candidates, head);
            let reached = combined
                .as_ref()
                .map(|it| (it.history.term, it.history.last.index));
            let end = directory
                .unapplied_end()
                .filter(|it| reached < Some((Some(it.term), it.index)));
            self.unreached.extend(end.map(|end| UnreachedLog {
                name: directory.path.display().to_string(),
                directory: head,
                has_writes: directory.log().has_writes(),
                cluster_id: directory.identity().cluster_id,
                end,
            }));
            self.candidates.extend(combined);
        }
        self.candidates.sort_by_key(|it| !it.can_start());
        self.candidates.append(&mut archives);
        plan::note_majorities(&mut self.candidates);
        let revisions = self.candidates.iter().map(|it| it.history.last.revision);
        self.known_revision = revisions.fold(self.known_revision, i64::max);
    }

    /// Opens one candidate at a time, and notes the content that the plan compares.
    fn add_changes(&mut self) -> anyhow::Result<()> {
        let all = self.candidates.iter().enumerate();
        let readable = all.filter(|it| !matches!(it.1.base, Base::Backups(_)));
        let (positions, readable): (Vec<_>, Vec<_>) = readable.unzip();
        let mut ranges = Vec::from_iter(
            readable
                .iter()
                .flat_map(|it| it.history.compared_revisions()),
        );
        ranges.sort_by_key(|it| *it.end());
        ranges.dedup();
        for nth in positions.iter().filter(|_| positions.len() > 1) {
            let candidate = &self.candidates[*nth];
            let (changes, keyless) = if let Base::File(file) = candidate.base {
                let file = &self.files[file];
                (file.changes(&ranges)?, Keyless::of_file(&file.file)?)
            } else {
                let view = self.view(candidate)?;
                (changes(&view, &ranges)?, Keyless::of_view(&view)?)
            };
            let history = &mut self.candidates[*nth].history;
            (history.changes, history.keyless) = (Some(changes), Some(keyless));
        }
        Ok(())
    }
}

/// Looks at the directory of a member, or at a log directory.
fn find(dir: &Path, wal: Option<&Path>) -> anyhow::Result<Inventory> {
    let is_log = Contents::of(dir).is_ok_and(|it| it.has_log);
    Inventory::find(dir, wal.or(is_log.then_some(dir)))
}

fn changes(view: &Arc<ReadView>, ranges: &[RangeInclusive<i64>]) -> anyhow::Result<Changes> {
    let mut changes = Changes::default();
    for range in ranges {
        let mut rows = view.history_rows_from(*range.start());
        rows.step(&mut |key, value| {
            if changes.add(range, key, value) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
    }
    Ok(changes)
}
