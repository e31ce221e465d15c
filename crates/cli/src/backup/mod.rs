//! `backup`: saves, lists, verifies and deletes backups in a directory or an object store.

mod extract;
mod recovery;

pub use recovery::{IdentityFlag, MomentFlags, Recovery};

use super::{
    failure::Failure,
    print::{self, Field, length},
    progress::progress,
    source::SourceFlags,
};
use chrono::{DateTime, SecondsFormat, Utc};
use clap::{Args, Subcommand};
use extract::Extract;
use std::path::Path;
use sternpost_backup::{
    Backup as Saved, Description, Keys, Location, Name, Recipients, Repository,
};
use sternpost_datadir::{migrate, snapshot::File};
use tempfile::TempDir;
use tokio::runtime::Runtime;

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
  {bin} backup save --url /backups/etcd --endpoints 127.0.0.1:2379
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

/// Save a backup of a running cluster
///
/// The snapshot is first written to the temporary directory (TMPDIR) and checked there.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup save --url /backups/etcd --endpoints 127.0.0.1:2379
  {bin} backup save --url s3://backups/etcd --endpoints https://10.0.0.1:2379 --cacert ca.crt --cert client.crt --key client.key")]
pub struct Save {
    /// Directory or URL of the backups
    #[arg(long, required = true)]
    url: String,
    /// Endpoints of the cluster, as HOST:PORT,...
    #[arg(long, default_value = "127.0.0.1:2379")]
    endpoints: String,
    /// Encrypt the backup for these age public keys, separated by commas
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    recipients: Vec<String>,
    #[command(flatten)]
    source: SourceFlags,
}

/// List all backups, oldest first
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup list --url /backups/etcd
  {bin} backup list --url s3://backups/etcd --write-out table")]
pub struct List {
    /// Directory or URL of the backups
    #[arg(long, required = true)]
    url: String,
}

/// Download a backup and check its SHA-256 and its HashKV
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup verify --url /backups/etcd
  {bin} backup verify --url s3://backups/etcd 2c1f9a0b7e6d5c43/Full-00000000-00004711-1766571300")]
pub struct Verify {
    /// Directory or URL of the backups
    #[arg(long, required = true)]
    url: String,
    /// Name of the backup, as printed by `backup list`; by default the newest one
    backup: Option<String>,
    #[command(flatten)]
    identity: IdentityFlag,
}

/// Delete old backups and interrupted uploads
///
/// Keeps the newest backups of each cluster. Unrelated files are never deleted.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup prune --url /backups/etcd --keep 30")]
pub struct Prune {
    /// Directory or URL of the backups
    #[arg(long, required = true)]
    url: String,
    /// How many backups of each cluster to keep
    #[arg(long, value_name = "NUMBER", required = true,
        value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,
}

impl BackupCommand {
    /// Runs the command.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        match self {
            Self::Save(save) => save.run(form),
            Self::List(list) => list.run(form),
            Self::Verify(verify) => verify.run(),
            Self::Prune(prune) => prune.run(),
            Self::Extract(extract) => extract.run(),
        }
    }
}

impl Save {
    fn run(&self, form: &str) -> Result<String, Failure> {
        let location = location(&self.url)?;
        let source = self.source.options("--endpoints", &self.endpoints);
        let source = source.map_err(Failure::Arguments)?;
        let recipients = Recipients::parse(&self.recipients);
        let recipients =
            recipients.map_err(|error| Failure::Arguments(format!("--recipients: {error}")))?;
        let saved = save(&location, recipients, &source).map_err(Failure::Work)?;
        print::rows(form, &[fields(&saved)])
    }
}

fn save(
    location: &Location,
    recipients: Option<Recipients>,
    source: &migrate::SourceOptions,
) -> Result<Saved, String> {
    // A backup contains all values, so only its owner may read it.
    // SAFETY: the call changes no memory, and the process has no other thread yet.
    unsafe { libc::umask(0o077) };
    let runtime = runtime()?;
    // Open the repository first, so that a wrong location fails before the snapshot is downloaded.
    let backups = runtime.block_on(async { Repository::create(location) })?;
    let backups = backups.with_keys(Keys {
        recipients,
        identities: None,
    });
    let scratch = scratch()?;
    let path = scratch.path().join("snapshot");
    let taken_at = Utc::now();
    let mut received = progress("receiving a snapshot", 0);
    let (file, cluster) =
        migrate::save_snapshot(source, &path, &mut |bytes| received.reach(bytes))?;
    let bytes = std::fs::metadata(&path).map_err(|error| error.to_string())?;
    let description = Description::of(&file, bytes.len(), cluster, taken_at)?;
    let name = Name::full(description.revision, taken_at.timestamp());
    let mut sent = progress("uploading", bytes.len());
    let mut on_progress = |bytes| sent.reach(bytes);
    runtime.block_on(backups.save(&path, &description, name, &mut on_progress))
}

impl List {
    fn run(&self, form: &str) -> Result<String, Failure> {
        let location = location(&self.url)?;
        let found = runtime().and_then(|runtime| {
            runtime.block_on(async { Repository::open(&location)?.list(None).await })
        });
        let found = found.map_err(Failure::Work)?;
        let rows: Vec<Vec<Field>> = found.complete.iter().map(fields).collect();
        print::rows(form, &rows)
    }
}

impl Verify {
    fn run(&self) -> Result<String, Failure> {
        let location = location(&self.url)?;
        let verified = verify(&location, self.backup.as_deref(), &self.identity);
        let (backup, found) = verified.map_err(Failure::Work)?;
        Ok(format!(
            "{backup} is complete: {}, revision {}, HashKV {}\n",
            length(backup.bytes),
            found.revision,
            found.hash
        ))
    }
}

fn verify(
    location: &Location,
    name: Option<&str>,
    identity: &IdentityFlag,
) -> Result<(Saved, Description), String> {
    let runtime = runtime()?;
    let scratch = scratch()?;
    let path = scratch.path().join("snapshot");
    let backups = runtime.block_on(async { Repository::open(location) })?;
    let backups = backups.with_keys(identity.keys()?);
    let backup = find(&runtime, &backups, name)?;
    let description = runtime.block_on(backups.describe(&backup))?;
    fetch(&runtime, &backups, &backup, &path)?;
    let checked = File::open(&path).and_then(|file| description.check(&file));
    checked.map_err(|error| format!("{backup} is damaged: {error}"))?;
    Ok((backup, description))
}

impl Prune {
    fn run(&self) -> Result<String, Failure> {
        let location = location(&self.url)?;
        let deleted = runtime().and_then(|runtime| {
            runtime.block_on(async {
                let backups = Repository::open(&location)?;
                let keep = usize::try_from(self.keep).unwrap_or(usize::MAX);
                backups.prune(None, keep, Utc::now()).await
            })
        });
        let deleted = deleted.map_err(Failure::Work)?;
        Ok(deleted
            .iter()
            .map(|old| format!("deleted {old}\n"))
            .collect())
    }
}

/// The backup called `name`, or the newest one if `name` is `None`.
fn find(runtime: &Runtime, backups: &Repository, name: Option<&str>) -> Result<Saved, String> {
    let mut found = runtime.block_on(backups.list(None))?.complete;
    match name {
        None => found.pop().ok_or_else(|| "there is no backup".to_owned()),
        Some(name) => {
            let named = found.into_iter().find(|backup| backup.to_string() == name);
            named.ok_or_else(|| format!("there is no backup {name:?}: `backup list` shows them"))
        }
    }
}

fn fetch(
    runtime: &Runtime,
    backups: &Repository,
    backup: &Saved,
    path: &Path,
) -> Result<(), String> {
    let mut received = progress("downloading", backup.bytes);
    let mut on_progress = |bytes| received.reach(bytes);
    runtime.block_on(backups.fetch(backup, path, &mut on_progress))
}

fn location(url: &str) -> Result<Location, Failure> {
    Location::parse(url).map_err(|error| Failure::Arguments(format!("--url: {error}")))
}

/// A temporary directory for a downloaded snapshot. It is deleted on drop.
fn scratch() -> Result<TempDir, String> {
    tempfile::tempdir().map_err(|error| format!("temporary directory: {error}"))
}

pub fn runtime() -> Result<Runtime, String> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| format!("can't start a runtime: {error}"))
}

fn taken_at(backup: &Saved) -> String {
    let time = DateTime::from_timestamp(backup.name.unix_secs, 0);
    time.map_or_else(String::new, |time| {
        time.to_rfc3339_opts(SecondsFormat::Secs, true)
    })
}

fn fields(backup: &Saved) -> Vec<Field> {
    let text = |name, column, key, value: String| Field {
        column,
        name,
        key,
        display: value.clone(),
        value: value.into(),
    };
    vec![
        text("Name", "name", "name", backup.to_string()),
        text("TakenAt", "taken at", "takenAt", taken_at(backup)),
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
        let list = BackupCommand::List(List {
            url: "ftp://a/b".to_owned(),
        });
        let failure = list.run("simple").unwrap_err();
        assert_eq!(failure.code(), 128);
        assert!(failure.text().starts_with("--url: "), "{}", failure.text());
    }
}
