//! `check`: verifies the data of stopped members, compares it with snapshots and backups, and prints
//! the next step.

use super::{
    backup::{IdentityFlag, text_field},
    failure::Failure,
    print::{self, Field},
    rescue::{Arguments, Candidate, Directory, Goal, Outcome, Plan, Sources, id_field, steps},
};
use clap::Args;
use std::path::PathBuf;
use sternpost_config::Config;
use sternpost_datadir::{
    inventory::Inventory,
    start::{Survey, decide},
};

/// Verify stopped members, and find the member or backup with the newest data
///
/// Reads each raft log and store completely, and changes nothing. The printed revision includes
/// writes that are in the log but not yet in the store. The next step is printed on stderr: start
/// the members, run one restore, or choose a history. The exit code is 1 if anything is damaged, if
/// the copies have different histories, or if there is no data. An intact member that has not
/// received any data yet gets 0.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} check /var/lib/etcd
  {bin} check /var/lib/etcd --wal-dir /fast/wal --write-out json
  {bin} check /mnt/m1 /mnt/m2 backup.db --backup-url s3://backups/etcd --write-out table")]
pub struct Check {
    /// Data directories of stopped members, which may have run etcd, and snapshot files
    #[arg(value_name = "DATA-DIR", required_unless_present_any = ["data_dir", "backup_url"], value_hint = clap::ValueHint::AnyPath)]
    dirs: Vec<PathBuf>,
    /// Data directory, as an alternative to DATA-DIR
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: Option<PathBuf>,
    /// Raft log directory, if the members use --wal-dir. Pass it once for each data directory, in
    /// the same order
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Vec<PathBuf>,
    /// Directory or URL of backups to compare with
    #[arg(long, value_name = "URL")]
    backup_url: Option<String>,
    /// Compare only the backups of this timeline
    #[arg(long, value_name = "ID", requires = "backup_url")]
    timeline: Option<u64>,
    /// Print the command for a restore with a raised revision, even if the members could start
    #[arg(long)]
    restore: bool,
}

impl Check {
    /// Reads all data, and prints a summary and the next step.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let paths = Vec::from_iter(self.dirs.iter().chain(&self.data_dir).cloned());
        let goal = match (paths.len(), &self.backup_url) {
            _ if self.restore => Goal::Restore,
            (1, None) => Goal::StartMember,
            _ => Goal::StartCluster,
        };
        let sources = Sources::read(&Arguments {
            paths: &paths,
            wal_dirs: &self.wal_dir,
            wal_flag: "--wal-dir",
            backup_url: self.backup_url.as_deref(),
            timeline: self.timeline,
            identity: &IdentityFlag::default(),
            reads_retired: goal != Goal::StartMember,
            checks_hash: true,
            damage_label: "Error",
        })?;
        let single = sources
            .directories
            .first()
            .filter(|_| goal == Goal::StartMember);
        if goal == Goal::StartMember
            && single.is_none()
            && sources.candidates.is_empty()
            && !sources.has_damage
        {
            let found = Inventory::find(&paths[0], None);
            found
                .and_then(|it| it.check_ours(&paths[0]))
                .map_err(Failure::work)?;
        }
        if let Some(directory) = single.filter(|it| it.can_start()) {
            let config = Config {
                data_dir: directory.path.clone(),
                ..Config::default()
            };
            let facts = Survey::default()
                .look_at(&directory.inventory, &config)
                .map_err(Failure::work)?;
            eprintln!(
                "started without further flags, the member {}",
                decide(&facts).text()
            );
        }
        let plan = sources.plan(goal);
        steps::warn(&plan);
        eprintln!("\n{}", next_step(&sources, &plan, single));
        let is_newest = |it: &Candidate| {
            let mut newest = plan.newest.iter();
            newest.any(|newest| it.history.contains(&newest.history))
        };
        let rows = sources.candidates.iter().map(|it| it.row(is_newest(it)));
        let text = match single {
            Some(directory) => print::text(form, &summary(directory))?,
            None => print::rows(form, &Vec::from_iter(rows))?,
        };
        if !sources.has_damage && (single.is_some() || plan.newest.len() == 1) {
            Ok(text)
        } else {
            Err(Failure::Findings(text))
        }
    }
}

/// `single` is the directory, if it is the only source.
fn next_step(sources: &Sources, plan: &Plan<'_>, single: Option<&Directory>) -> String {
    let id = single
        .map(|it| it.identity().member_id)
        .filter(|id| *id != 0);
    let replace = format!(
        "If the cluster still has a quorum, only replace the member: run `etcdctl member remove {}`, and add it again with an empty directory.\n",
        id.map_or("ID".to_owned(), |id| format!("{id:x}"))
    );
    let steps = match &plan.outcome {
        Outcome::NoData if single.is_some_and(Directory::can_start) => {
            return "The member has not received any data yet, and can start.\n".to_owned();
        }
        Outcome::NoData => {
            return format!(
                "There is no data to restore: check the other members, snapshot files and --backup-url.\n{replace}"
            );
        }
        Outcome::Choose => return steps::choice(sources, plan, None),
        Outcome::Start(start) => steps::start(sources, start),
        Outcome::Restore(newest) if single.is_some() && newest.members.len() > 1 => {
            replace + &steps::restore(sources, plan, newest)
        }
        Outcome::Restore(newest) => steps::restore(sources, plan, newest),
    };
    let verdict = if single.is_some() {
        "The"
    } else {
        "The newest"
    };
    let newest = steps::describe(sources, plan.newest[0]);
    format!("{verdict} data is in {newest}.\n{steps}")
}

/// The result for a single directory.
fn summary(directory: &Directory) -> Vec<Field> {
    let (state, identity) = (directory.state.unwrap_or_default(), directory.identity());
    let ends = [directory.log_end(), directory.state.map(|it| it.applied)];
    let [log_end, applied_end] = ends.map(|it| it.map_or(0, |it| it.index + 1));
    let timeline = directory
        .state
        .map_or(identity.cluster_id, |it| it.timeline);
    vec![
        id_field("Member", "member", identity.member_id),
        id_field("Cluster", "cluster", identity.cluster_id),
        Field::number("Log ends at", "log ends at", "logEnd", log_end),
        Field::number("Applied", "applied", "applied", applied_end),
        Field::number("Revision", "revision", "revision", state.point.revision),
        Field::number("Keys", "keys", "keys", state.keys),
        Field::number("Events", "events", "events", state.events),
        id_field("Digest", "digest", state.point.digest.into()),
        text_field("Timeline", "timeline", "timeline", timeline.to_string()),
        Field::number("Term", "term", "term", state.applied.term),
    ]
}
