//! `backup`: saves, lists, verifies and deletes backups in a directory or an object store.

mod extract;
mod flags;
mod list;
mod prune;
mod recovery;
mod source;
mod verify;

pub use flags::{IdentityFlag, MomentFlags};
pub use recovery::Recovery;

use super::{
    failure::Failure,
    print::{self, Field, length},
    progress::progress,
    source::SourceFlags,
};
use anyhow::anyhow;
use chrono::{DateTime, SecondsFormat, Utc};
use clap::{Args, Subcommand};
use extract::Extract;
use flags::TimelineFlag;
use list::List;
use prune::Prune;
pub use source::Backups;
use sternpost_backup::{
    Backup as Saved, Catalog, Description, Full, Keys, Location, Name, Recipients, Repository,
    Scope, lineage,
};
use sternpost_datadir::snapshot;
use sternpost_migrate::{SourceOptions, save_snapshot};
use tempfile::TempDir;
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

/// Save a backup of a running cluster
///
/// The snapshot is first written to the temporary directory (TMPDIR) and checked there.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup save --url /backups/etcd --compress --endpoints 127.0.0.1:2379
  {bin} backup save --url s3://backups/etcd --endpoints https://10.0.0.1:2379 \\
    --cacert ca.crt --cert client.crt --key client.key")]
pub struct Save {
    /// Directory or URL of the backups
    #[arg(long, required = true)]
    url: String,
    /// Endpoints of the cluster, as HOST:PORT,... [default: ETCDCTL_ENDPOINTS, or 127.0.0.1:2379]
    #[arg(long)]
    endpoints: Option<String>,
    /// Compress the backup with zstd
    #[arg(long)]
    compress: bool,
    /// Encrypt the backup for these age public keys, separated by commas
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    recipients: Vec<String>,
    #[command(flatten)]
    source: SourceFlags,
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
        let endpoints = crate::source::given(&self.endpoints, "ETCDCTL_ENDPOINTS");
        let endpoints = endpoints.as_deref().unwrap_or("127.0.0.1:2379");
        let source = self.source.options("--endpoints", endpoints);
        let source = source.map_err(Failure::arguments)?;
        let recipients = Recipients::parse(&self.recipients);
        let recipients =
            recipients.map_err(|error| Failure::Arguments(format!("--recipients: {error}")))?;
        if let Some(mistake) = location.misspelling() {
            eprintln!("warning: --url {mistake}");
        }
        let saved = save(&location, self.compress, recipients, &source).map_err(Failure::work)?;
        print::rows(form, &[fields(&saved)])
    }
}

fn save(
    location: &Location,
    compress: bool,
    recipients: Option<Recipients>,
    source: &SourceOptions,
) -> anyhow::Result<Saved> {
    // A backup contains all values, so only its owner may read it.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let runtime = runtime()?;
    // Open the repository first, so that a wrong location fails before the snapshot is downloaded.
    let (location, _) = runtime.block_on(Scope::split(location))?;
    let backups = runtime.block_on(async { Repository::create(&location) })?;
    let is_plaintext = recipients.is_none();
    let backups = backups.with_compression(compress).with_keys(Keys {
        recipients,
        identities: None,
    });
    let scratch = scratch()?;
    let path = scratch.path().join("snapshot");
    let mut received = progress("receiving a snapshot", 0);
    // The state is no newer than the first bytes of the last attempt.
    let begun = Utc::now();
    let (mut taken_at, mut so_far) = (begun, u64::MAX);
    let (file, cluster) = save_snapshot(source, &path, &mut |bytes| {
        if bytes <= std::mem::replace(&mut so_far, bytes) {
            taken_at = Utc::now();
        }
        received.reach(bytes);
    })?;
    let bytes = std::fs::metadata(&path)?;
    let mut description = Description::of(&file, bytes.len(), cluster, taken_at)?;
    let mut name = Name::full(description.revision, taken_at.timestamp());
    let catalog = runtime.block_on(Catalog::load_around(
        &backups,
        Some(&description.cluster_id),
    ));
    // Credentials that may only write are enough for a backup.
    let catalog = catalog
        .inspect_err(|error| eprintln!("warning: can't read the other backups: {error}"))
        .unwrap_or_default();
    let mut others = catalog.timelines.iter().flat_map(|it| &it.fulls);
    if is_plaintext && others.any(Full::is_encrypted) {
        eprintln!(
            "warning: this backup is not encrypted, unlike others in the location: pass --recipients"
        );
    }
    if let Some(origin) = snapshot::origin(&file)?.filter(|it| it.point.revision == name.revision) {
        let lineage = lineage::of(&origin.lineage, cluster);
        name = Name::at(
            lineage[0].timeline,
            origin.point,
            taken_at.timestamp_millis(),
        );
        warn_if_behind(&catalog, name, begun);
        let supersedes = catalog.superseded_by(&lineage, &[]);
        description = description
            .in_timeline(lineage, supersedes)
            .with_history(origin.history.as_ref());
    }
    let mut sent = progress("uploading", bytes.len());
    let mut on_progress = |bytes| sent.reach(bytes);
    let saved = runtime.block_on(backups.save(&path, &description, name, &mut on_progress));
    // A file that the members can't read would stop their backups.
    if let Location::Directory(dir) = &location
        && let Err(error) = crate::owner::restore_owner_of_folders(dir.as_ref())
    {
        eprintln!("warning: can't give the backup to the owner of {dir}: {error}");
    }
    saved
}

/// Warns if a backup from before `begun` has a later state than the new backup `name`.
fn warn_if_behind(catalog: &Catalog, name: Name, begun: DateTime<Utc>) {
    let is_ahead = |it: Name| it.index > name.index && it.unix_millis < begun.timestamp_millis();
    if catalog
        .get(name.timeline)
        .is_some_and(|own| own.names().any(is_ahead))
    {
        eprintln!(
            "warning: the member lags or runs on an older copy of its data: an earlier backup has a later state, and stays the default of a restore"
        );
    }
}

fn location(url: &str) -> Result<Location, Failure> {
    Location::parse(url).map_err(|error| Failure::Arguments(format!("--url: {error}")))
}

/// A temporary directory for a downloaded snapshot. It is deleted on drop.
fn scratch() -> anyhow::Result<TempDir> {
    tempfile::tempdir().map_err(|error| anyhow!("temporary directory: {error}"))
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
