//! `snapshot status`, `snapshot restore` and `hashkv`.

use super::{
    backup::{IdentityFlag, MomentFlags, Recovery},
    bump::{Bump, BumpFlags},
    check::Directory,
    failure::Failure,
    log,
    member::MemberFlags,
    print::{self, Field},
    progress::progress,
};
use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};
use sternpost_backup::{Name, is_encrypted, lineage};
use sternpost_config::{Config, names, urls_of};
use sternpost_datadir::snapshot::{self, Compactions, Export, File};
use sternpost_datadir::{
    bootstrap,
    inventory::{Holding, Inventory},
};
use sternpost_proto::internal::timeline::Cause;
use sternpost_storage::Importer;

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

/// Reads a whole snapshot, or the database of a stopped etcd, and prints its status.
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

/// Restores one member of a new cluster. Restore every member from the same file, each with its own
/// --name and all with the same --initial-cluster. Then start each member with the flags that you
/// restored it with.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} snapshot restore backup.db --name m1 --data-dir /var/lib/etcd
  {bin} snapshot restore /var/lib/etcd.damaged --name m1 --data-dir /var/lib/etcd
  {bin} snapshot restore s3://backups/etcd --name m1 --data-dir /var/lib/etcd
  {bin} snapshot restore /backups/etcd --at-time 2026-12-24T10:15:00Z --name m1 --data-dir /var/lib/etcd

  {bin} snapshot restore backup.db --name m1 --data-dir /var/lib/etcd \\
    --initial-advertise-peer-urls http://10.0.0.1:2380 \\
    --initial-cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380")]
pub struct Restore {
    /// Snapshot file, directory or URL of backups, or data directory of a stopped member. A data
    /// directory is never changed. If it is damaged, its intact part is restored
    #[arg(value_name = "FILE|URL|DIR", value_hint = clap::ValueHint::AnyPath)]
    file: PathBuf,
    /// Raft log directory of the stopped member, if it used --wal-dir
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    source_wal_dir: Option<PathBuf>,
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

/// Prints the hash that `etcdctl endpoint hashkv --rev` reports for a member with the same history.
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

impl Restore {
    /// The argument, unless it is a plain snapshot file. A full backup in a directory is one too,
    /// unless it is encrypted or the flags need the archive after it.
    fn location(&self) -> Option<&str> {
        let name = self.file.file_name().and_then(|it| it.to_str());
        let is_backup = name.is_some_and(|it| it.parse::<Name>().is_ok())
            && (self.moment.is_set() || is_encrypted(&self.file).unwrap_or(false));
        let text = self.file.to_str()?;
        (is_backup || text.contains("://") || self.file.is_dir()).then_some(text)
    }

    /// Whether the argument is, or is meant to be, the directory of a member.
    fn is_data_dir(&self) -> anyhow::Result<bool> {
        if self.source_wal_dir.is_some() || !self.file.is_dir() {
            return Ok(self.source_wal_dir.is_some());
        }
        Ok(Inventory::find(&self.file, None)?.holding != Holding::Nothing)
    }

    fn run(&self) -> Result<String, Failure> {
        let bump = self.bump.bump()?;
        let config = self.member.config().map_err(Failure::work)?;
        bootstrap::check(&config).map_err(Failure::work)?;
        log::start()?;
        let is_data_dir = self.is_data_dir().map_err(Failure::work)?;
        let restored = match self.location().filter(|_| !is_data_dir) {
            Some(url) => self.moment.open(url, &self.identity).and_then(|source| {
                restore_backup(
                    Recovery::open(&source, self.moment.moment())?,
                    url,
                    &config,
                    bump,
                )
            }),
            None if self.moment.is_set() => {
                return Err(Failure::Arguments(
                    "--timeline, --at-point, --at-revision and --at-time need the directory or URL of backups".to_owned(),
                ));
            }
            None if is_data_dir => Directory::read(&self.file, self.source_wal_dir.as_deref())
                .and_then(|source| restore_directory(&source, &config, bump)),
            None => restore_file(&self.file, &config, bump, self.skip_hash_check),
        };
        restored.map_err(Failure::work)?;
        Ok(String::new())
    }
}

/// Restores a full backup, then applies the changes archived after it, up to the target point in
/// time.
fn restore_backup(
    mut recovery: Recovery<'_>,
    url: &str,
    config: &Config,
    bump: Bump,
) -> anyhow::Result<()> {
    let known = recovery.highest_revision();
    restore(config, bump, known, |store, _| recovery.restore(store))?;
    eprintln!("{}", recovery.summary());
    let revision = recovery.reached.revision;
    let into = config.data_dir.display();
    eprintln!("restored revision {revision} from {url} into {into}");
    Ok(())
}

/// Restores the newest state that a member's files lead to, by way of a temporary snapshot.
fn restore_directory(source: &Directory, config: &Config, bump: Bump) -> anyhow::Result<()> {
    for text in source.damage().chain(source.notes()) {
        eprintln!("warning: {text}");
    }
    let (from, into) = (source.path.display(), config.data_dir.display());
    let state = source.data().state.as_ref();
    let view = &state
        .with_context(|| {
            format!("{from} has no readable state: restore another member's directory, or a backup")
        })?
        .view;
    source.check_log_is_related()?;
    restore(config, bump, 0, |store, scratch| {
        let path = scratch.join("snapshot");
        eprintln!("writing a temporary snapshot");
        let write = || Export::begin(view.clone())?.write_to(&mut fs::File::create(&path)?);
        write().map_err(|error| anyhow!("{}: {error}", path.display()))?;
        let file = File::open(&path)?;
        let mut progress = progress("restoring", file.bytes());
        snapshot::import_without_alarms(&file, store, &mut |bytes| progress.add(bytes as u64))?;
        let parent = lineage::of(view.lineage(), source.identity().cluster_id);
        store.lineage(lineage::branch_off(&parent, view.point(), Cause::Restored));
        Compactions::of(&file)
    })?;
    eprintln!(
        "restored revision {} from {from} into {into}",
        view.revision()
    );
    Ok(())
}

fn restore_file(path: &Path, config: &Config, bump: Bump, skip_check: bool) -> anyhow::Result<()> {
    let (from, into) = (path.display(), config.data_dir.display());
    let file = File::open(path)?;
    tracing::info!(path = %from, "data-dir" = %into, "restoring snapshot");
    if !skip_check {
        eprintln!("checking {from}: {}", print::length(file.bytes()));
        file.check()?;
    }
    restore(config, bump, 0, |store, _| import(&file, store))?;
    tracing::info!(path = %from, "data-dir" = %into, "restored snapshot");
    eprintln!("restored {from} into {into}");
    Ok(())
}

fn import(file: &File, store: &mut Importer) -> anyhow::Result<Compactions> {
    let mut progress = progress("restoring", file.bytes());
    snapshot::import(file, store, &mut |bytes| progress.add(bytes as u64))?;
    if let Some(origin) = snapshot::origin(file)? {
        // Without an origin, the file has been through etcd, where its rules were not in force.
        snapshot::import_limits(file, store)?;
        // The file doesn't name its cluster, so a timeline without a random ID stays unknown.
        let parent = lineage::of(&origin.lineage, 0);
        store.lineage(lineage::branch_off(&parent, origin.point, Cause::Restored));
    }
    Compactions::of(file)
}

/// Creates the member's data directory. `fill` writes the data into the store, and gets a directory
/// for temporary files. `known` is the highest revision in the backups.
fn restore(
    config: &Config,
    bump: Bump,
    known: i64,
    fill: impl FnOnce(&mut Importer, &Path) -> anyhow::Result<Compactions>,
) -> anyhow::Result<()> {
    let mut advice = None;
    bootstrap::restore(config, |store, scratch| {
        let Compactions {
            finished,
            mut scheduled,
        } = fill(store, scratch)?;
        let amount = bump.amount(store.revision(), known.max(scheduled));
        advice = bump.advice(store.revision(), known, amount);
        if amount > 0 {
            scheduled = store.bump(amount)?;
        }
        Ok((finished, scheduled))
    })?;
    for name in names(&config.initial_cluster) {
        let urls = urls_of(&config.initial_cluster, name);
        let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
        tracing::info!("added-peer-name" = name, "added-peer-peer-urls" = ?urls, "added member");
    }
    if let Some(advice) = advice {
        eprintln!("{advice}");
    }
    Ok(())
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
