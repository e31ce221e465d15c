//! `snapshot`, with `snapshot status` and `hashkv`.

use super::{
    failure::Failure,
    print::{self, Field},
    restore::Restore,
};
use clap::{Args, Subcommand};
use std::{ffi::OsString, fs, path::PathBuf};
use sternpost_datadir::snapshot::{self, File};

/// Inspect a snapshot, or restore a member from one
///
/// `etcdctl snapshot save` downloads a snapshot from a running member.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} snapshot status backup.db --write-out table
  {bin} snapshot restore backup.db --name m1 --data-dir /var/lib/etcd")]
pub struct Snapshot {
    /// The command; without one, the help text is printed.
    #[command(subcommand)]
    pub command: Option<SnapshotCommand>,
}

/// A command of `snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    Status(Status),
    Restore(Box<Restore>),
    Convert(super::convert::Convert),
    /// An unknown command.
    #[command(external_subcommand)]
    Unknown(Vec<OsString>),
}

/// Read a whole snapshot or a stopped etcd's database, and print its status
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} snapshot status backup.db
  {bin} snapshot status backup.db --write-out json")]
pub struct Status {
    /// Snapshot file; may be compressed with gzip, zstd or zip
    #[arg(value_hint = clap::ValueHint::FilePath)]
    file: PathBuf,
}

/// Print a snapshot's hash, as `etcdctl endpoint hashkv --rev` does for a member
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} hashkv backup.db
  {bin} hashkv backup.db --rev 1200")]
pub struct HashKv {
    /// Snapshot file; may be compressed with gzip, zstd or zip
    #[arg(value_hint = clap::ValueHint::FilePath)]
    file: PathBuf,
    /// Newest revision to hash; 0 means the newest revision in the file
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    rev: i64,
}

impl SnapshotCommand {
    /// Runs the command.
    pub fn run(&self, program: &str, form: &str) -> Result<String, Failure> {
        match self {
            Self::Status(status) => status.run(form),
            Self::Restore(restore) => restore.run(),
            Self::Convert(convert) => convert.run(),
            Self::Unknown(words) => match words.first() {
                Some(word) if word == "save" => Err(Failure::Arguments(
                    "In order to download snapshot use: `etcdctl snapshot save ...`".to_owned(),
                )),
                word => Err(Failure::Work(format!(
                    "unknown command {:?} for \"{program} snapshot\"",
                    word.map(|word| word.to_string_lossy()).unwrap_or_default()
                ))),
            },
        }
    }
}

impl Status {
    fn run(&self, form: &str) -> Result<String, Failure> {
        fs::metadata(&self.file)
            .map_err(|error| Failure::Work(format!("{}: {error}", self.file.display())))?;
        print::check(form)?;
        let file = File::open(&self.file).map_err(Failure::work)?;
        let found = snapshot::status(&file).map_err(Failure::work)?;
        let number = |name, column, key, value: u64| Field::number(name, column, key, value);
        print::text(
            form,
            &[
                Field {
                    display: format!("{:x}", found.hash),
                    ..number("Hash", "hash", "hash", found.hash.into())
                },
                Field::number("Revision", "revision", "revision", found.revision),
                number("Keys", "total keys", "totalKey", found.keys as u64),
                Field {
                    display: print::length(found.bytes),
                    ..number("Size", "total size", "totalSize", found.bytes)
                },
                Field {
                    column: "version",
                    name: "Version",
                    key: "version",
                    display: found.version.clone(),
                    value: found.version.into(),
                },
            ],
        )
    }
}

impl HashKv {
    /// Prints the hash.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let file = File::open(&self.file).map_err(Failure::work)?;
        let found = snapshot::hash_kv(&file, self.rev).map_err(Failure::work)?;
        // etcdutl's error has the same `mvcc:` prefix.
        let found = found.map_err(|rejection| Failure::Work(format!("mvcc: {rejection}")))?;
        print::text(
            form,
            &[
                Field::number("Hash", "hash", "hash", found.hash),
                Field::number(
                    "Hash revision",
                    "hash revision",
                    "hashRevision",
                    found.hash_revision,
                ),
                Field::number(
                    "Compact revision",
                    "compact revision",
                    "compactRevision",
                    found.compact_revision,
                ),
            ],
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_save_is_refused_as_in_etcdutl() {
        for (word, code) in [("save", 128), ("sve", 1)] {
            let unknown = SnapshotCommand::Unknown(vec![word.into()]);
            assert_eq!(unknown.run("etcdutl", "simple").unwrap_err().code(), code);
        }
    }
}
