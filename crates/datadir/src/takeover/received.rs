//! The stores of a member whose data comes from a running etcd, and not from etcd's files.

use super::{database::Database, members::Members};
use anyhow::bail;
use std::path::Path;
use sternpost_process::{descriptors, progress::Progress};
use sternpost_proto::etcdlog::Snapshot;
use sternpost_storage::{Importer, LogMark, StorageOptions, TakeoverTerms};

fn create(dir: &Path) -> anyhow::Result<Importer> {
    let storage = StorageOptions {
        open_files_max: descriptors::tables_max(),
        ..StorageOptions::for_import(dir)
    };
    Importer::create(&storage).map_err(anyhow::Error::from)
}

fn terms(term: u64) -> TakeoverTerms {
    TakeoverTerms {
        committed_term: term,
        last_term: term,
    }
}

/// Builds the store from before etcd's first entry in `dir`. That entry has index 1, so the store
/// has applied index 0.
pub(crate) fn build_empty(dir: &Path) -> anyhow::Result<()> {
    let (mut store, applied) = (create(dir)?, LogMark::default());
    store.mark_digest_local(terms(0));
    let finished = store.finish((-1, -1), applied, &Members::default().stored(applied));
    finished.map(drop).map_err(anyhow::Error::from)
}

/// Builds a store in `dir` from a snapshot that an etcd leader has sent: its description, and the
/// database in the file `database`.
pub fn build_received(snapshot: &Snapshot, database: &Path, dir: &Path) -> anyhow::Result<()> {
    let database = Database::open(database)?;
    let metadata = snapshot.metadata.clone().unwrap_or_default();
    let (term, index) = (metadata.term, metadata.index);
    if database.index > index {
        bail!(
            "the snapshot ends with entry {index}, but its database with entry {}",
            database.index
        );
    }
    let members = if database.has_membership {
        Members::of_database(&database.file)?
    } else {
        Members::of_v2(
            &snapshot.data,
            &metadata.conf_state.unwrap_or_default().learners,
        )?
    };
    let report = |done_bytes: u64, total_bytes: u64| {
        tracing::info!(done_bytes, total_bytes, "converting a snapshot from etcd");
    };
    let mut progress = Progress::new(
        database.file.bytes(),
        super::progress::REPORT_INTERVAL,
        report,
    );
    let position = (LogMark { term, index }, terms(term));
    database.import(create(dir)?, &members, position, &mut |bytes| {
        progress.add(bytes)
    })
}
