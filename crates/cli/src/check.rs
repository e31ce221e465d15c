//! `check DATA-DIR`: verifies the data of a stopped member.

use super::{
    failure::Failure,
    print::{self, Field},
    progress::progress,
};
use clap::Args;
use std::{
    fs,
    path::{Path, PathBuf},
};
use sternpost_datadir::bootstrap::StoppedMember;
use sternpost_raft::{Inspected, OpenError};

/// The advice that is added to errors about damaged data.
pub const ADVICE: &str = "Do not start the member on this data: remove it from the cluster and add it again with an empty data \
     directory, or restore it from a backup";

/// Verifies the whole raft log and store: checksums, rows, and consistency between the two. Changes
/// nothing. The exit code is 1 if anything is wrong.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} check /var/lib/etcd
  {bin} check /var/lib/etcd --wal-dir /fast/wal --write-out json")]
pub struct Check {
    /// Data directory of the stopped member
    #[arg(value_name = "DATA-DIR", required_unless_present = "data_dir", value_hint = clap::ValueHint::DirPath)]
    dir: Option<PathBuf>,
    /// Data directory, as an alternative to DATA-DIR
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: Option<PathBuf>,
    /// Raft log directory, if the member uses --wal-dir
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
}

impl Check {
    /// Reads all data and prints a summary.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let dir = self.dir.as_ref().or(self.data_dir.as_ref());
        let dir = dir.map_or(Path::new(""), PathBuf::as_path);
        let stopped = StoppedMember::open(dir, self.wal_dir.as_deref()).map_err(Failure::work)?;
        let found = read_all(&stopped).map_err(|error| Failure::Work(with_advice(&error)))?;
        let id = |name, column, key, value: u64| Field {
            display: format!("{value:x}"),
            ..Field::number(name, column, key, value)
        };
        let applied = found.store.applied.map_or(0, |mark| mark.index + 1);
        let revision = u64::try_from(found.store.revision).unwrap_or(0);
        print::text(
            form,
            &[
                id("Member", "member", "member", found.identity.member_id),
                id("Cluster", "cluster", "cluster", found.identity.cluster_id),
                Field::number("Log ends at", "log ends at", "logEnd", found.log.end),
                Field::number("Applied", "applied", "applied", applied),
                Field::number("Revision", "revision", "revision", revision),
                Field::number("Keys", "keys", "keys", found.store.keys),
                Field::number("Events", "events", "events", found.store.events),
                id("Digest", "digest", "digest", found.store.digest.into()),
            ],
        )
    }
}

/// Reads the log and the store, and shows the progress.
pub fn read_all(stopped: &StoppedMember) -> Result<Inspected, OpenError> {
    let bytes = size_of(&stopped.store);
    eprintln!(
        "checking the log in {} and the store in {}: {}",
        stopped.wal.display(),
        stopped.store.display(),
        print::length(size_of(&stopped.wal) + bytes)
    );
    let mut progress = progress("checked rows", bytes);
    let mut on_progress = |row| progress.add(row);
    sternpost_raft::inspect(&stopped.wal, &stopped.store, &mut on_progress)
}

/// Appends `ADVICE` to an error, unless the error already says what to do.
fn with_advice(error: &OpenError) -> String {
    let text = error.to_string();
    match error.has_remedy() {
        true => text,
        false => format!("{}. {ADVICE}", text.trim_end_matches('.')),
    }
}

/// The total size of the files in a directory. Errors are ignored, because the size is only
/// displayed.
fn size_of(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let lengths = entries.filter_map(|entry| entry.metadata().ok());
    lengths.filter(|it| it.is_file()).map(|it| it.len()).sum()
}
