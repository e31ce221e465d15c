//! `snapshot restore`: builds the data directory of a new cluster's member.
//!
//! One snapshot file, or one backup location, is restored as it is. Anything else goes through the
//! plan of [`crate::rescue`].

use super::{
    backup::{IdentityFlag, MomentFlags, Recovery},
    bump::{Bump, BumpFlags},
    failure::Failure,
    log,
    member::MemberFlags,
    owner::restore_owner_of_member,
    print,
    progress::progress,
    rescue::{
        self, Arguments, Base, Candidate, Goal, Members, Outcome, Sources, members_in, steps,
    },
};
use anyhow::bail;
use chrono::Utc;
use clap::Args;
use std::path::{Path, PathBuf};
use sternpost_backup::{Name, RestoreGoal, is_encrypted};
use sternpost_config::{Config, names, urls_of};
use sternpost_datadir::{
    bootstrap,
    inventory::{Holding, Inventory},
    snapshot::{self, Compactions, File},
};
use sternpost_proto::internal::DueJump;
use sternpost_storage::{Importer, Restored, layout};

/// Restore a member from a snapshot, or from all that is left of a cluster
///
/// Of several sources, the newest data is restored, and stores, logs and backups are combined as far
/// as they connect. No source is changed. Without --initial-cluster, the member serves alone. With
/// it, restore every member from the same sources, each with its own --name, and start each with the
/// flags that you restored it with.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} snapshot restore backup.db --name m1 --data-dir /var/lib/etcd
  {bin} snapshot restore /mnt/m1 /mnt/m2 s3://backups/etcd \\
    --name m1 --data-dir /var/lib/etcd
  {bin} snapshot restore s3://backups/etcd --name m1 --data-dir /var/lib/etcd
  {bin} snapshot restore /backups/etcd --at-time 2026-12-24T10:15:00Z \\
    --name m1 --data-dir /var/lib/etcd

  {bin} snapshot restore backup.db --name m1 --data-dir /var/lib/etcd \\
    --initial-advertise-peer-urls http://10.0.0.1:2380 \\
    --initial-cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380")]
pub struct Restore {
    /// Snapshot files, directories or URLs of backups, and data directories of stopped members,
    /// which may be damaged or have run etcd
    #[arg(value_name = "FILE|URL|DIR", required = true, value_hint = clap::ValueHint::AnyPath)]
    sources: Vec<PathBuf>,
    /// Raft log directory, if the stopped members used --wal-dir. Pass it once for each data
    /// directory, in the same order
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    source_wal_dir: Vec<PathBuf>,
    #[command(flatten)]
    moment: MomentFlags,
    #[command(flatten)]
    identity: IdentityFlag,
    #[command(flatten)]
    member: MemberFlags,
    /// Restore a file without a valid trailing SHA-256, such as a copy of a member's database
    #[arg(long)]
    skip_hash_check: bool,
    #[command(flatten)]
    bump: BumpFlags,
    /// Accepted for compatibility with etcdutl and ignored: the data is not mapped into memory
    #[arg(long = "initial-memory-map-size", value_name = "BYTES")]
    _initial_memory_map_size: Option<String>,
}

/// The member to build.
struct Target {
    config: Config,
    bump: Bump,
}

impl Restore {
    /// Runs the command.
    pub fn run(&self) -> Result<String, Failure> {
        let bump = self.bump.bump()?;
        let config = self.member.config().map_err(Failure::work)?;
        bootstrap::check(&config).map_err(Failure::work)?;
        log::start()?;
        let target = Target { config, bump };
        let archive = self.only_archive().map_err(Failure::work)?;
        let restored = match (archive, archive.and_then(|it| self.location(it))) {
            (_, Some(url)) => self.restore_location(&target, url),
            _ if self.moment.moment().is_some()
                || self.moment.is_set() && self.sources.len() == 1 =>
            {
                return Err(Failure::Arguments(
                    "--timeline, --at-point, --at-revision and --at-time need the directory or URL of backups, and the last three allow no other source".to_owned(),
                ));
            }
            (Some(file), None) => target.restore_file(file, self.skip_hash_check),
            (None, None) => target.restore_newest(&self.read_sources()?, |it| self.flags(bump, it)),
        };
        restored.map_err(Failure::work)?;
        Ok(String::new())
    }

    /// Restores from the backups alone.
    fn restore_location(&self, target: &Target, url: &str) -> anyhow::Result<()> {
        let moment = self.moment.moment();
        self.moment.read(url, &self.identity, |source| {
            if moment.is_none_or(|it| it == RestoreGoal::Latest)
                && let Some(question) = source.report(url, &source.left_out())
                && !target.is_automatic()
            {
                bail!(question);
            }
            target.restore_backup(Recovery::open(&source, moment)?, url)
        })
    }

    /// The only argument, unless that is, or is meant to be, the directory of a member.
    fn only_archive(&self) -> anyhow::Result<Option<&Path>> {
        let ([only], []) = (&self.sources[..], &self.source_wal_dir[..]) else {
            return Ok(None);
        };
        let is_data_dir = only.is_dir() && Inventory::find(only, None)?.holding != Holding::Nothing;
        Ok((!is_data_dir).then_some(only))
    }

    /// The argument, unless it is a plain snapshot file. A full backup in a directory is one too,
    /// unless it is encrypted or the flags need the archive after it.
    fn location<'a>(&self, path: &'a Path) -> Option<&'a str> {
        let name = path.file_name().and_then(|it| it.to_str());
        let is_backup = name.is_some_and(|it| it.parse::<Name>().is_ok())
            && (self.moment.is_set() || is_encrypted(path).unwrap_or(false));
        let text = path.to_str()?;
        (is_backup || text.contains("://") || path.is_dir()).then_some(text)
    }

    /// The flags for a restore from fewer sources: all that select no source. A choice between
    /// histories raises the revision in any case, because clients may have seen those of another.
    fn flags(&self, bump: Bump, is_choice: bool) -> Vec<String> {
        let mut flags = match bump {
            Bump::By(by) => vec![
                format!("--bump-revision={by}"),
                "--mark-compacted".to_owned(),
            ],
            Bump::None if !is_choice => vec!["--keep-revision".to_owned()],
            Bump::Due if !is_choice => Vec::new(),
            _ => vec!["--raise-revision".to_owned()],
        };
        flags.extend(self.member.arguments());
        flags.extend(self.identity.argument());
        flags.extend(self.skip_hash_check.then(|| "--skip-hash-check".to_owned()));
        flags
    }

    fn read_sources(&self) -> Result<Sources, Failure> {
        Sources::read(&Arguments {
            paths: &self.sources,
            wal_dirs: &self.source_wal_dir,
            wal_flag: "--source-wal-dir",
            backup_url: None,
            timeline: self.moment.timeline(),
            identity: &self.identity,
            reads_retired: self.sources.len() > 1,
            checks_hash: !self.skip_hash_check,
            damage_label: "warning",
        })
    }
}

impl Target {
    /// Restores the newest state that the sources yield. If there are several, prints commands with
    /// these `flags`.
    fn restore_newest(
        &self,
        sources: &Sources,
        flags: impl Fn(bool) -> Vec<String>,
    ) -> anyhow::Result<()> {
        for directory in &sources.directories {
            directory.check_log_is_related()?;
        }
        let plan = sources.plan(Goal::Restore);
        let newest = match plan.outcome {
            Outcome::Restore(_) if plan.leaves_out_a_log() => {
                steps::warn(&plan);
                eprintln!(
                    "\n{}",
                    steps::command(sources, &plan, plan.newest[0], Some(&flags(false)))
                );
                bail!(
                    "a log has writes that can't be restored: add the sources that it continues, or run the command above to give them up"
                );
            }
            Outcome::Restore(newest) => newest,
            Outcome::Choose => {
                eprintln!("\n{}", steps::choice(sources, &plan, Some(&flags(true))));
                bail!("the sources have several histories: run one of the commands above");
            }
            Outcome::NoData | Outcome::Start(_) => bail!(
                "the sources have no readable state: add the other members' directories, and the backups"
            ),
        };
        if let Some(question) = &sources.rollback {
            bail!("{question}");
        }
        eprintln!("using {}", steps::describe(sources, newest));
        for older in sources
            .candidates
            .iter()
            .filter(|it| !is_part_of(it, newest))
        {
            let (name, revision) = (&older.name, older.history.last.revision);
            eprintln!("leaving out {name}, at revision {revision}, which is no newer");
        }
        let mut members = Members::new();
        let due = DueJump {
            known_revision: sources.known_revision,
            compacts: newest.has_open_tail(),
        };
        let former = sources.candidates.iter().flat_map(|it| it.members.clone());
        let revision = self.restore(due, &former.collect(), |store, scratch| {
            let compactions;
            (compactions, members) = rescue::fill(sources, newest, store, scratch)?;
            Ok(compactions)
        })?;
        let into = &self.config.data_dir;
        eprintln!(
            "restored revision {revision} from {} into {}",
            newest.name,
            into.display()
        );
        steps::warn(&plan);
        // The last full backup may be from before the cluster grew, or before its voters had started.
        let voters = |all: &Members| {
            all.iter()
                .filter(|it| !it.1.is_learner && !it.1.name.is_empty())
                .count()
        };
        let listing = sources
            .candidates
            .iter()
            .filter(|it| voters(&it.members) > voters(&members));
        let listing = listing.filter(|_| matches!(newest.base, Base::Backups(_)));
        if let Some(listing) = listing.max_by_key(|it| it.history.last.revision) {
            members.clone_from(&listing.members);
        }
        let stopped = sources.directories.iter().map(|it| it.identity().member_id);
        self.print_steps(&members, &Vec::from_iter(stopped.filter(|id| *id != 0)));
        Ok(())
    }

    /// Restores a full backup, then applies the changes archived after it, up to the target point in
    /// time.
    fn restore_backup(&self, mut recovery: Recovery<'_>, url: &str) -> anyhow::Result<()> {
        let due = DueJump {
            known_revision: recovery.highest_revision(),
            compacts: false,
        };
        let former = members_in(&recovery.base.file);
        self.restore(due, &former, |store, _| recovery.restore(store))?;
        eprintln!("{}", recovery.summary());
        let revision = recovery.reached.revision;
        let into = self.config.data_dir.display();
        eprintln!("restored revision {revision} from {url} into {into}");
        self.print_steps_for(&former);
        Ok(())
    }

    fn restore_file(&self, path: &Path, skip_check: bool) -> anyhow::Result<()> {
        let (from, into) = (path.display(), self.config.data_dir.display());
        let file = File::open(path)?;
        tracing::info!(path = %from, "data-dir" = %into, "restoring snapshot");
        if !skip_check {
            eprintln!("checking {from}: {}", print::length(file.bytes()));
            file.check()?;
        }
        let former = members_in(&file);
        self.restore(DueJump::default(), &former, |store, _| import(&file, store))?;
        tracing::info!(path = %from, "data-dir" = %into, "restored snapshot");
        eprintln!("restored {from} into {into}");
        self.print_steps_for(&former);
        Ok(())
    }

    /// Creates the member's data directory, and returns the revision of the data. `fill` writes the
    /// data into the store, and gets a directory for temporary files. `due` is the jump that these
    /// sources need, and `former` are their members.
    fn restore(
        &self,
        due: DueJump,
        former: &Members,
        fill: impl FnOnce(&mut Importer, &Path) -> anyhow::Result<Compactions>,
    ) -> anyhow::Result<i64> {
        let (mut advice, mut revision) = (None, 0);
        bootstrap::restore(&self.config, |store, scratch| {
            let Compactions {
                finished,
                mut scheduled,
            } = fill(store, scratch)?;
            revision = store.revision();
            store.restored(Restored {
                unix_millis: Utc::now().timestamp_millis(),
                due: (self.bump == Bump::Due).then_some(due),
            });
            let known = due.known_revision;
            let amount = self.bump.amount(revision, known.max(scheduled));
            advice = self.bump.advice(revision, known, amount);
            if amount > 0 {
                scheduled = store.bump(amount)?;
            }
            Ok((finished, scheduled))
        })?;
        let into = &self.config.data_dir;
        if self.is_alone() {
            let urls = former.iter().flat_map(|it| &it.1.peer_urls);
            bootstrap::leave_behind(&layout::member(into), urls)?;
        }
        // The data is complete, and root may lack the right to change owners, as in a container.
        if let Err(error) = restore_owner_of_member(into, &self.config.wal_dir) {
            let into = into.display();
            eprintln!("warning: can't give the data to the owner of {into}: {error}");
        }
        for name in names(&self.config.initial_cluster) {
            let urls = urls_of(&self.config.initial_cluster, name);
            let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
            tracing::info!("added-peer-name" = name, "added-peer-peer-urls" = ?urls, "added member");
        }
        match advice {
            Some(_) if self.bump == Bump::Unused && self.is_alone() => {
                eprintln!("raised the revision")
            }
            Some(advice) => eprintln!("{advice}"),
            None => {}
        }
        Ok(revision)
    }

    /// Whether a starting server runs this restore, so that no operator can answer a question.
    fn is_automatic(&self) -> bool {
        let staged = layout::staged_data(&layout::staged_restore(Path::new("")));
        self.config.data_dir.ends_with(staged)
    }

    fn is_alone(&self) -> bool {
        names(&self.config.initial_cluster).len() == 1
    }

    /// Prints the next steps if one member has taken the place of the several in a snapshot.
    fn print_steps_for(&self, members: &Members) {
        if members.len() > 1 {
            self.print_steps(members, &[]);
        }
    }

    fn print_steps(&self, members: &Members, stopped: &[u64]) {
        if self.is_alone() {
            steps::warn_of_voters(members, stopped);
            eprint!("\n{}", steps::growth(&self.config, members));
        }
    }
}

/// Whether a candidate is the newest one, or the state of a directory that this one uses.
fn is_part_of(candidate: &Candidate, newest: &Candidate) -> bool {
    let store = match newest.base {
        Base::Store(nth) => Some(nth),
        _ => None,
    };
    let mut used = newest.logs.iter().copied().chain(store);
    std::ptr::eq(candidate, newest) || used.any(|nth| candidate.is_own_of(nth))
}

fn import(file: &File, store: &mut Importer) -> anyhow::Result<Compactions> {
    let mut progress = progress("restoring", file.bytes());
    snapshot::import(file, store, &mut |bytes| progress.add(bytes as u64))?;
    // Without an origin, the file has been through etcd, where its rules were not in force.
    if rescue::import_origin(file, store)? {
        snapshot::import_limits(file, store)?;
    }
    Compactions::of(file)
}
