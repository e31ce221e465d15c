//! Finds and reads the files needed to restore to a point in time.

use super::{fetch, runtime, scratch, taken_at};
use crate::progress::progress;
use chrono::{DateTime, Utc};
use clap::Args;
use futures_util::StreamExt as _;
use std::{path::PathBuf, pin::pin};
use sternpost_backup::{
    Identities, Keys, Location, Moment, NO_IDENTITY, Name, Position, Replay, Repository,
    RestoreSet, RevisionRange,
};
use sternpost_datadir::snapshot::{self, File};
use sternpost_proto::internal::Increment;
use sternpost_storage::Importer;
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// Flags that select a point in time.
#[derive(Args, Debug, Default)]
pub struct MomentFlags {
    /// Revision to restore, or "latest" for the newest archived one [default: latest]
    #[arg(long, value_name = "REVISION", conflicts_with = "at_time", value_parser = revision)]
    at_revision: Option<Moment>,
    /// Point in time to restore, such as 2026-12-24T10:15:00Z, or "latest"
    #[arg(long, value_name = "TIME", value_parser = time)]
    at_time: Option<Moment>,
}

impl MomentFlags {
    /// The selected point in time; `None` if neither flag is set.
    pub fn moment(&self) -> Option<Moment> {
        self.at_revision.or(self.at_time)
    }
}

fn revision(text: &str) -> Result<Moment, &'static str> {
    match text.parse() {
        Ok(revision @ 1..) => Ok(Moment::Revision(revision)),
        _ if text == "latest" => Ok(Moment::Latest),
        _ => Err("expected a revision of 1 or higher, or latest"),
    }
}

fn time(text: &str) -> Result<Moment, &'static str> {
    match DateTime::parse_from_rfc3339(text.trim()) {
        Ok(time) => Ok(Moment::Time(time.with_timezone(&Utc))),
        Err(_) if text == "latest" => Ok(Moment::Latest),
        Err(_) => Err("expected a time with its zone, such as 2026-12-24T10:15:00Z"),
    }
}

/// The flag for encrypted backups.
#[derive(Args, Debug, Default)]
pub struct IdentityFlag {
    /// File with the age secret key, if the backups are encrypted
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    identity: Option<PathBuf>,
}

impl IdentityFlag {
    /// Reads the secret keys from the `--identity` file.
    pub fn keys(&self) -> Result<Keys, String> {
        let identities = self.identity.as_deref().map(Identities::read);
        Ok(Keys {
            recipients: None,
            identities: identities.transpose()?,
        })
    }
}

/// A downloaded full backup, and the increments (files of archived changes) that follow it.
pub struct Recovery {
    /// The snapshot.
    pub file: File,
    repository: Repository,
    runtime: Runtime,
    needed: RestoreSet,
    position: Position,
    _scratch: TempDir,
}

impl Recovery {
    /// Downloads the full backup needed for a point in time. The URL may end in a cluster ID, or in
    /// the name of a single backup. If it names a single backup and `moment` is `None`, no
    /// increments are applied.
    pub fn open(
        url: &str,
        moment: Option<Moment>,
        identity: &IdentityFlag,
    ) -> Result<Self, String> {
        let runtime = runtime()?;
        let (location, cluster, name) = parse(url)?;
        let repository = runtime.block_on(async { Repository::open(&location) })?;
        let repository = repository.with_keys(identity.keys()?);
        let mut found = runtime.block_on(repository.list(cluster.as_deref()))?;
        if let Some(name) = name {
            found.complete.retain(|backup| backup.name == name);
            if found.complete.is_empty() {
                return Err(format!(
                    "there is no backup {name}: `backup list` shows them"
                ));
            }
            if moment.is_none() {
                found.increments.clear();
            }
        }
        let moment = moment.unwrap_or(Moment::Latest);
        let needed = RestoreSet::select(&found, cluster.as_deref(), moment)?;
        let full = &needed.full;
        eprintln!("reading the backup {full}, taken at {}", taken_at(full));
        let scratch = scratch()?;
        let path = scratch.path().join("snapshot");
        let description = runtime.block_on(repository.describe(full))?;
        fetch(&runtime, &repository, full, &path)?;
        let file = File::open(&path)?;
        description.check(&file)?;
        Ok(Self {
            file,
            position: Position::new(moment, full.name.revision, description.history_id),
            repository,
            runtime,
            needed,
            _scratch: scratch,
        })
    }

    /// Calls `visit` on each increment, up to the target point in time. Returns the last revision
    /// that was reached.
    pub fn each_part(
        &mut self,
        visit: &mut dyn FnMut(&Increment, RevisionRange) -> Result<(), String>,
    ) -> Result<i64, String> {
        let increments = std::mem::take(&mut self.needed.increments);
        let bytes = increments.iter().map(|increment| increment.bytes).sum();
        let mut progress = progress("applying the archive", bytes);
        let mut sizes = increments.clone().into_iter();
        let mut downloads = pin!(self.repository.increments(increments));
        while !self.position.is_reached()
            && let Some(increment) = self.runtime.block_on(downloads.next())
        {
            let increment = increment?;
            if !increment.sealed.is_empty() {
                return Err(NO_IDENTITY.to_owned());
            }
            progress.add(sizes.next().map_or(0, |increment| increment.bytes));
            if let Some(part) = self.position.advance(&increment) {
                visit(&increment, part)?;
            }
        }
        self.position.end()
    }

    /// Applies the increments to a store that already holds the full backup. Returns the last
    /// revision.
    pub fn replay(&mut self, store: &mut Importer) -> Result<i64, String> {
        let mut replay = Replay::new(&snapshot::leases(&self.file)?);
        let revision =
            self.each_part(&mut |increment, part| replay.apply(increment, part, store))?;
        replay.finish(store)?;
        Ok(revision)
    }
}

/// Splits a URL into the location, an optional cluster ID and an optional backup name.
fn parse(url: &str) -> Result<(Location, Option<String>, Option<Name>), String> {
    let location = Location::parse(url)?;
    let is_cluster =
        |text: &str| text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    match location.split_last() {
        Some((above, last)) if is_cluster(&last) => Ok((above, Some(last), None)),
        Some((above, last)) => match (last.parse::<Name>(), above.split_last()) {
            (Ok(name), Some((top, cluster))) => Ok((top, Some(cluster), Some(name))),
            _ => Ok((location, None, None)),
        },
        None => Ok((location, None, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_name_a_cluster_or_a_backup() {
        let url = |url| Location::parse(url).unwrap();
        let (cluster, name) = ("00000000000000aa", "Full-00000000-00000001-1000");
        let own = Some(cluster.to_owned());
        for (text, expected) in [
            ("s3://b/a".to_owned(), (url("s3://b/a"), None, None)),
            (
                format!("s3://b/a/{cluster}"),
                (url("s3://b/a"), own.clone(), None),
            ),
            (
                format!("/backups/{cluster}/{name}"),
                (url("/backups"), own, Some(Name::full(1, 1000))),
            ),
        ] {
            assert_eq!(parse(&text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn time_requires_a_zone() {
        let utc = time("2026-12-24T11:15:00+01:00").unwrap();
        assert_eq!(utc.to_string(), "2026-12-24T10:15:00Z");
        assert_eq!(
            [time("latest"), revision("latest")],
            [Ok(Moment::Latest); 2]
        );
        assert!(time("2026-12-24 10:15").unwrap_err().contains("zone"));
    }

    #[test]
    fn restore_fails_without_a_backup() {
        let dir = tempfile::tempdir().unwrap();
        let url = dir.path().display().to_string();
        let missing = Recovery::open(&url, None, &IdentityFlag::default())
            .err()
            .unwrap();
        assert_eq!(missing, "there is no backup");
        let named = format!("{url}/00000000000000aa/Full-00000000-00000001-1000");
        let missing = Recovery::open(&named, None, &IdentityFlag::default())
            .err()
            .unwrap();
        assert!(missing.contains("no backup Full-"), "{missing}");
    }
}
