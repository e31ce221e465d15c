//! `check`: verifies the data of stopped members, compares it with each other and with backups, and
//! prints the commands that recover the newest.

mod advice;
mod directory;
mod history;
mod source;
mod stranded;

pub use directory::Directory;

use super::{
    backup::{Backups, text_field},
    failure::Failure,
    print::{self, Field},
};
use advice::Advice;
use clap::Args;
use source::{Source, id_field};
use std::path::{Path, PathBuf};
use sternpost_backup::{Keys, Location, lineage};
use sternpost_datadir::inventory::{Holding, Inventory, check_vacant};
use sternpost_storage::layout;

/// Verify the data of stopped members, and find out which member or backup has the newest data
///
/// Reads each raft log and store completely, and changes nothing. The printed revision includes
/// writes that are in the log but not yet in the store. The next steps are printed on stderr. The
/// exit code is 1 if anything is damaged, if there is no data, or if the copies have different
/// histories.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} check /var/lib/etcd
  {bin} check /var/lib/etcd --wal-dir /fast/wal --write-out json
  {bin} check /mnt/m1 /mnt/m2 /mnt/m3 --backup-url s3://backups/etcd --write-out table")]
pub struct Check {
    /// Data directories of stopped members, or copies of them
    #[arg(value_name = "DATA-DIR", required_unless_present_any = ["data_dir", "backup_url"], value_hint = clap::ValueHint::DirPath)]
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
    /// Print the commands for a restore with a raised revision, even if the members could start
    #[arg(long)]
    restore: bool,
}

impl Check {
    /// Reads all data, and prints a summary and the next steps.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let given: Vec<&PathBuf> = self.dirs.iter().chain(&self.data_dir).collect();
        if ![0, given.len()].contains(&self.wal_dir.len()) {
            return Err(Failure::Arguments(
                "pass one --wal-dir for each data directory, or none".to_owned(),
            ));
        }
        let is_single = given.len() == 1 && self.backup_url.is_none() && !self.restore;
        let (backups, known) = self.backups().map_err(Failure::work)?;
        let directories = self.directories(&given, is_single).map_err(Failure::work)?;
        let mut sources: Vec<_> = directories
            .iter()
            .filter_map(|it| Source::of_directory(it, &directories))
            .chain(backups)
            .collect();
        sources.sort_by_key(|it| !it.can_start());
        let newest = advice::newest(&sources);
        let steps = match newest[..] {
            [] if is_single && directories[0].can_start() => String::new(),
            [] => format!(
                "There is no data to restore: check the other members, and add --backup-url.\nIf the cluster has a quorum, replace the member:\n{}{}",
                advice::replacement(
                    directories.first().map_or(0, |it| it.identity().member_id),
                    None
                ),
                advice::REPLACING
            ),
            [only] => {
                let advice = Advice::new(only, &sources);
                advice.warn_of_unverified();
                let stranded = stranded::find(&only.history, &directories);
                // Clients may have seen the revisions of the stranded entries.
                let may_restart = !self.restore && stranded.is_empty();
                let steps = advice.for_one_of_several().filter(|_| is_single);
                let steps = steps.or_else(|| advice.restart().filter(|_| may_restart));
                let verdict = if is_single { "The" } else { "The newest" };
                let describe = |it| stranded::describe(it, &only.history, &sources);
                format!(
                    "{verdict} data is in {}, at revision {}.\n{}{}",
                    only.name,
                    only.history.last.revision,
                    String::from_iter(stranded.into_iter().map(describe)),
                    steps.unwrap_or_else(|| advice.restore(known))
                )
            }
            _ => advice::choice(&newest, &sources),
        };
        eprintln!("\n{steps}");
        let is_newest = |it: &Source<'_>| {
            newest
                .iter()
                .any(|newest| it.history.contains(&newest.history))
        };
        let text = match is_single {
            true => print::text(form, &summary(&directories[0]))?,
            false => print::rows(
                form,
                &Vec::from_iter(sources.iter().map(|it| it.row(is_newest(it)))),
            )?,
        };
        match directories.iter().all(|it| it.data().damage.is_empty())
            && (is_single || newest.len() == 1)
        {
            true => Ok(text),
            false => Err(Failure::Findings(text)),
        }
    }

    /// Reads the directories. A comparison skips empty ones, and includes retired data.
    fn directories(&self, given: &[&PathBuf], is_single: bool) -> anyhow::Result<Vec<Directory>> {
        let mut all = Vec::new();
        for (nth, dir) in given.iter().enumerate() {
            let wal = self.wal_dir.get(nth).map(PathBuf::as_path);
            let retired = Some(layout::retired(dir)).filter(|it| it.is_dir());
            match retired {
                Some(retired) if !is_single && Inventory::find(&retired, None)?.has_store() => {
                    all.push(read(
                        &retired,
                        wal.map(layout::retired).filter(|it| it.is_dir()).as_deref(),
                    )?);
                }
                Some(retired) => eprintln!(
                    "{} has the data of an earlier member, which was not read",
                    retired.display()
                ),
                None => {}
            }
            match is_single || Inventory::find(dir, wal)?.holding != Holding::Nothing {
                true => all.push(read(dir, wal)?),
                false => {
                    check_vacant(dir)?;
                    eprintln!("{} contains no data", dir.display());
                }
            }
        }
        Ok(all)
    }

    /// The timelines that no other has replaced, and the highest revision of any relative.
    fn backups<'a>(&self) -> anyhow::Result<(Vec<Source<'a>>, i64)> {
        let Some(url) = &self.backup_url else {
            return Ok((Vec::new(), 0));
        };
        let backups = Backups::open(&Location::parse(url)?, self.timeline, Keys::default())?;
        let (mut sources, mut known) = (Vec::new(), 0);
        for timeline in backups.catalog.current(&backups.scope) {
            eprintln!("{timeline}");
            known = known.max(backups.catalog.highest_revision(&timeline.lineage));
            sources.extend(Source::of_backups(url, timeline));
        }
        if sources.is_empty() {
            eprintln!("warning: {url} has no restorable backup");
        }
        Ok((sources, known))
    }
}

fn read(dir: &Path, wal: Option<&Path>) -> anyhow::Result<Directory> {
    let directory = Directory::read(dir, wal)?;
    directory.damage().for_each(|it| eprintln!("Error: {it}"));
    directory.notes().for_each(|it| eprintln!("warning: {it}"));
    Ok(directory)
}

/// The result for a single directory.
fn summary(directory: &Directory) -> Vec<Field> {
    let (data, identity) = (directory.data(), directory.identity());
    let view = data.state.as_ref().map(|it| &it.view);
    let (applied, point) = (
        view.and_then(|it| it.applied()),
        view.map(|it| it.point()).unwrap_or_default(),
    );
    let lineage = lineage::of(
        view.map(|it| it.lineage()).unwrap_or_default(),
        identity.cluster_id,
    );
    let [log_end, applied_end] =
        [data.last_logged, applied].map(|it| it.map_or(0, |it| it.index + 1));
    vec![
        id_field("Member", "member", identity.member_id),
        id_field("Cluster", "cluster", identity.cluster_id),
        Field::number("Log ends at", "log ends at", "logEnd", log_end),
        Field::number("Applied", "applied", "applied", applied_end),
        Field::number("Revision", "revision", "revision", point.revision),
        Field::number("Keys", "keys", "keys", view.map_or(0, |it| it.keys_total())),
        Field::number(
            "Events",
            "events",
            "events",
            data.state.as_ref().map_or(0, |it| it.events),
        ),
        id_field("Digest", "digest", point.digest.into()),
        text_field(
            "Timeline",
            "timeline",
            "timeline",
            lineage[0].timeline.to_string(),
        ),
        Field::number("Term", "term", "term", applied.map_or(0, |it| it.term)),
    ]
}
