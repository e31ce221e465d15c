//! `backup`: saves, lists, verifies and deletes backups in a directory or an object store.

mod extract;
mod flags;
mod into;
mod list;
mod prune;
mod recovery;
mod save;
mod source;
mod verify;

pub use flags::{IdentityFlag, MomentFlags, TimelineFlag};
pub use recovery::Recovery;

use super::{
    failure::Failure,
    print::{self, Field, length},
};
use anyhow::anyhow;
use chrono::{DateTime, SecondsFormat};
use clap::{Args, Subcommand};
use extract::Extract;
use list::List;
use prune::Prune;
use save::Save;
pub use source::Backups;
use sternpost_backup::{Backup as Saved, Location};
use tokio::runtime::Runtime;
use verify::Verify;

/// Save, list and verify backups in a directory or an object store
///
/// A backup is a snapshot in the format of `etcdctl snapshot save`, plus a metadata file for
/// `verify`. Restore it with `snapshot restore URL`.
///
/// URL is a directory, s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER. Credentials
/// are read from the provider's standard environment variables, such as AWS_ACCESS_KEY_ID,
/// AWS_SECRET_ACCESS_KEY, AWS_REGION and, for S3-compatible servers, AWS_ENDPOINT_URL.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup save --url /backups/etcd --compress --endpoints 127.0.0.1:2379
  {bin} backup list --url s3://backups/etcd")]
pub struct Backup {
    /// The command; without one, the help text is printed.
    #[command(subcommand)]
    pub command: Option<BackupCommand>,
}

/// A command of `backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    Save(Save),
    List(List),
    Verify(Verify),
    Prune(Prune),
    Extract(Extract),
}

impl BackupCommand {
    /// Runs the command.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        match self {
            Self::Save(save) => save.run(form),
            Self::List(list) => list.run(form),
            Self::Verify(verify) => verify.run(form),
            Self::Prune(prune) => prune.run(),
            Self::Extract(extract) => extract.run(),
        }
    }
}

fn location(url: &str) -> Result<Location, Failure> {
    Location::parse(url).map_err(|error| Failure::Arguments(format!("--url: {error}")))
}

pub fn runtime() -> anyhow::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| anyhow!("can't start a runtime: {error}"))
}

fn taken_at(backup: &Saved) -> String {
    let time = DateTime::from_timestamp(backup.name.unix_secs(), 0);
    time.map_or_else(String::new, |time| {
        time.to_rfc3339_opts(SecondsFormat::Secs, true)
    })
}

pub fn text_field(
    name: &'static str,
    column: &'static str,
    key: &'static str,
    value: String,
) -> Field {
    Field {
        column,
        name,
        key,
        display: value.clone(),
        value: value.into(),
    }
}

fn fields(backup: &Saved) -> Vec<Field> {
    vec![
        text_field("Name", "name", "name", backup.to_string()),
        text_field("TakenAt", "taken at", "takenAt", taken_at(backup)),
        Field::number("Revision", "revision", "revision", backup.name.revision),
        Field {
            display: length(backup.bytes),
            ..Field::number("Size", "size", "size", backup.bytes)
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_url_is_an_argument_error() {
        let failure = location("ftp://a/b").unwrap_err();
        assert_eq!(failure.code(), 128);
        assert!(failure.text().starts_with("--url: "), "{}", failure.text());
    }
}
