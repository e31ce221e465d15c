//! `backup save`: takes a full backup of a running cluster.

use super::{fields, location, runtime};
use crate::{failure::Failure, print, progress::progress, source::SourceFlags};
use anyhow::bail;
use chrono::{DateTime, Utc};
use clap::Args;
use std::path::Path;
use sternpost_backup::{
    Backup, Catalog, Description, Keys, Location, Name, Recipients, Repository, Scope, lineage,
};
use sternpost_datadir::snapshot;
use sternpost_migrate::{SourceOptions, save_snapshot};
use sternpost_process::scratch::Scratch;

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
    /// Encrypt the backup for these age public keys, separated by commas, or "none" [default: the
    /// keys of the cluster's earlier backups]
    #[arg(long, value_name = "KEYS", value_delimiter = ',')]
    recipients: Vec<String>,
    #[command(flatten)]
    source: SourceFlags,
}

impl Save {
    /// Runs the command.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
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
        // A backup contains all values, so only its owner may read it.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        let saved = self.save(&location, recipients, &source);
        print::rows(form, &[fields(&saved.map_err(Failure::work)?)])
    }

    fn save(
        &self,
        location: &Location,
        recipients: Option<Recipients>,
        source: &SourceOptions,
    ) -> anyhow::Result<Backup> {
        let runtime = runtime()?;
        // Open the repository first, so that a wrong location fails before the download.
        let (location, _) = runtime.block_on(Scope::split(location))?;
        let backups = runtime.block_on(async { Repository::create(&location) })?;
        let scratch = Scratch::new()?;
        let path = scratch.path().join("snapshot");
        let begun = Utc::now();
        let (name, mut description) = receive(source, &path)?;
        let cluster = description.cluster_id.clone();
        let catalog = match runtime.block_on(Catalog::load_around(&backups, Some(&cluster))) {
            Ok(catalog) => catalog,
            Err(error) if recipients.is_none() => bail!(
                "can't read whether the cluster's backups are encrypted: {error}; without the permission to read, set --recipients to the public keys or to `none`"
            ),
            // Credentials that may only write are enough for a backup.
            Err(error) => {
                eprintln!("warning: can't read the other backups: {error}");
                Catalog::default()
            }
        };
        check_timeline(&catalog, name, &description, begun)?;
        description.supersedes = catalog.superseded_by(&description.lineage, &[]);
        let lineage = &description.lineage;
        let recipients = match recipients {
            Some(given) => Some(given),
            None => runtime.block_on(backups.recorded_recipients(
                &catalog,
                &cluster,
                lineage,
                "--recipients",
            ))?,
        };
        let backups = backups.with_compression(self.compress).with_keys(Keys {
            recipients,
            identities: None,
        });
        let mut sent = progress("uploading", description.bytes);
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
}

/// Downloads a snapshot to `path`, and describes it.
fn receive(source: &SourceOptions, path: &Path) -> anyhow::Result<(Name, Description)> {
    let mut received = progress("receiving a snapshot", 0);
    // The state is no newer than the first bytes of the last attempt.
    let (mut taken_at, mut so_far) = (Utc::now(), u64::MAX);
    let (file, cluster) = save_snapshot(source, path, &mut |bytes| {
        if bytes <= std::mem::replace(&mut so_far, bytes) {
            taken_at = Utc::now();
        }
        received.reach(bytes);
    })?;
    let bytes = std::fs::metadata(path)?.len();
    let description = Description::of(&file, bytes, cluster, taken_at)?;
    let origin = snapshot::origin(&file)?.filter(|it| it.point.revision == description.revision);
    let Some(origin) = origin else {
        let name = Name::full(description.revision, taken_at.timestamp());
        return Ok((name, description));
    };
    let lineage = lineage::of(&origin.lineage, cluster);
    let name = Name::at(
        lineage[0].timeline,
        origin.point,
        taken_at.timestamp_millis(),
    );
    let description = Description {
        peer_urls: sternpost_datadir::takeover::peer_urls(&file)?,
        ..description.in_timeline(lineage, Vec::new())
    };
    Ok((name, description.with_history(origin.history.as_ref())))
}

/// Fails if another cluster writes the timeline of the new backup `name`, because that cluster would
/// take the backup for a sign of its own rollback. Warns if a backup from before `begun` has a later
/// state.
fn check_timeline(
    catalog: &Catalog,
    name: Name,
    description: &Description,
    begun: DateTime<Utc>,
) -> anyhow::Result<()> {
    let Some(own) = catalog.timeline_for(&description.cluster_id, name) else {
        return Ok(());
    };
    let is_rival = match name.restore_point() {
        Some(_) => own.belongs_to_rival_of(&description.history().unwrap_or_default()),
        None => own.has_left_etcd(),
    };
    if own.is_written(Utc::now()) && is_rival {
        bail!(
            "another cluster with the same ID writes its backups to this location: set --url to another folder"
        );
    }
    let is_ahead = |it: Name| it.index > name.index && it.unix_millis < begun.timestamp_millis();
    if name.restore_point().is_some() && own.names().any(is_ahead) {
        eprintln!(
            "warning: the member lags or runs on an older copy of its data: an earlier backup has a later state, so this one won't be the default of a restore"
        );
    }
    Ok(())
}
