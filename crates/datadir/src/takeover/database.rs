//! Reads the metadata of etcd's database and imports its content into our store.

use super::members::Members;
use crate::snapshot::{self, Compactions, File};
use anyhow::{anyhow, bail};
use prost::Message as _;
use std::{fs, path::Path};
use sternpost_config::version::{CLUSTER_VERSION, major_minor, major_minor_lenient};
use sternpost_proto::etcdlog::{Snapshot, SnapshotFile};
use sternpost_storage::{Importer, LogMark, MemberId, TakeoverTerms};

/// An open etcd database.
pub struct Database {
    /// The bbolt file.
    pub file: File,
    /// The index of the last applied entry; 0 if there is none.
    pub index: u64,
    /// The term of that entry. etcd stores it since version 3.5.
    pub term: Option<u64>,
    /// Whether the database contains the member list. This is true for etcd 3.6 and later.
    pub has_membership: bool,
}

impl Database {
    /// Opens a database. Fails if its storage version is newer than ours.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path)?;
        let number = |name| -> anyhow::Result<Option<u64>> {
            let value = file.value("meta", name)?;
            let number = |value: Vec<u8>| Some(u64::from_be_bytes(value.try_into().ok()?));
            Ok(value.and_then(number))
        };
        let version = file.value("meta", "storageVersion")?;
        if let Some(version) = &version {
            let text = String::from_utf8_lossy(version);
            // A suffix after the major and minor version is allowed.
            let found = major_minor_lenient(&text);
            if found.is_none_or(|found| Some(found) > major_minor(CLUSTER_VERSION)) {
                bail!(
                    "{} has etcd's storage version {text:?}, but Sternpost supports only versions up to {CLUSTER_VERSION}: downgrade it \
                     first (etcdutl migrate)",
                    path.display()
                );
            }
        }
        Ok(Self {
            index: number("consistent_index")?.unwrap_or(0),
            term: number("term")?,
            has_membership: version.is_some(),
            file,
        })
    }

    /// Imports all rows into a store and finalizes the store at the last entry that etcd had
    /// applied. `on_progress` is called with the size of each row of the history.
    pub(super) fn import(
        &self,
        mut store: Importer,
        members: &Members,
        (applied, terms): (LogMark, TakeoverTerms),
        on_progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<()> {
        store.mark_digest_local(terms);
        for (id, published) in members.attributes() {
            store.attributes(MemberId(id), &published);
        }
        for id in members.removed() {
            store.removed_member(MemberId(id));
        }
        if let Some(version) = self.file.value("cluster", "clusterVersion")? {
            store.cluster_version(&String::from_utf8_lossy(&version));
        }
        if snapshot::has_limits(&self.file)? {
            tracing::warn!(
                "the rules of `sternpost limit` in etcd's data are dropped: set them again"
            );
        }
        snapshot::import(&self.file, &mut store, &mut |bytes| {
            on_progress(bytes as u64)
        })?;
        let Compactions {
            finished,
            scheduled,
        } = Compactions::of(&self.file)?;
        let ended = store.finish((finished, scheduled), applied, &members.stored(applied));
        ended.map(|_digest| ()).map_err(anyhow::Error::from)
    }
}

/// The content of etcd's v2 store after a given log entry was applied.
pub struct V2Store {
    /// The index of that entry.
    pub index: u64,
    /// The content as JSON.
    pub json: bytes::Bytes,
    /// The learners in raft's configuration.
    pub learners: Vec<u64>,
}

/// Reads the v2 store from the newest readable snapshot file in `dir` that is not newer than the
/// entry `index`. Each file's name begins with the term and index of its last entry.
pub fn v2_store(dir: &Path, index: u64) -> anyhow::Result<Option<V2Store>> {
    let names = fs::read_dir(dir).map_err(|error| anyhow!("{}: {error}", dir.display()))?;
    let mut found: Vec<_> = names
        .flatten()
        .filter_map(|entry| {
            let path = entry.path();
            let (_, at) = path
                .file_name()?
                .to_str()?
                .strip_suffix(".snap")?
                .split_once('-')?;
            let at = u64::from_str_radix(at, 16).ok()?;
            (at <= index).then_some((at, path))
        })
        .collect();
    found.sort_unstable();
    let mut refused = None;
    // If a file is truncated, fall back to the previous one: the log still contains the entries
    // since that snapshot.
    while let Some((at, path)) = found.pop() {
        match read_snapshot(&path) {
            Ok(Snapshot { data, metadata }) => {
                let votes = metadata.and_then(|metadata| metadata.conf_state);
                return Ok(Some(V2Store {
                    index: at,
                    json: data,
                    learners: votes.unwrap_or_default().learners,
                }));
            }
            Err(why) => refused = refused.or(Some(anyhow!("{}: {why}", path.display()))),
        }
    }
    refused.map_or(Ok(None), Err)
}

fn read_snapshot(path: &Path) -> anyhow::Result<Snapshot> {
    let bytes = fs::read(path)?;
    let file = SnapshotFile::decode(bytes::Bytes::from(bytes))?;
    if crc32c::crc32c(&file.data) != file.crc {
        bail!("this snapshot file is damaged");
    }
    Snapshot::decode(file.data).map_err(anyhow::Error::from)
}
