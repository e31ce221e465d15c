//! Proves that a migration's copy is equal to the source cluster by comparing their HashKV values.
//! If the hashes differ, the keys are compared one by one.

use crate::{errors::MigrateError, fetch, replica::Replica, source::ALL};
use std::{path::Path, sync::Arc};
use sternpost_datadir::snapshot;
use sternpost_proto::etcdserverpb::RangeRequest;
use sternpost_storage::{HashKv, ReadError, ReadView};
use tonic::Code;

/// The source is asked for its HashKV only if its database is at most this many bytes. etcd blocks
/// writes while it hashes, for about two seconds per gigabyte, or ten seconds per gigabyte during a
/// compaction. For a larger source, a new snapshot is downloaded and hashed locally.
const REMOTE_HASH_BYTES_MAX: u64 = 64 << 20;
/// The number of rows that are hashed in one step.
const STEP_ROWS: usize = 64 << 10;
/// The number of keys that are compared in one step.
const PAGE_KEYS: i64 = 1000;
/// The maximum number of attempts; a concurrent compaction forces a retry.
const ATTEMPTS: usize = 10;

/// The result of a successful comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Equal {
    /// The copy is equal to the source up to this revision.
    pub revision: i64,
    /// The HashKV of both the copy and the source. `None` if the source computes its hash
    /// differently and the keys were compared one by one instead.
    pub hash: Option<u32>,
}

/// Compares all data of the copy with the source.
pub fn compare(replica: &mut Replica<'_>, scratch: &Path) -> Result<Equal, MigrateError> {
    let revision = replica.revision();
    for _ in 0..ATTEMPTS {
        let view = replica.store.view(replica.compactions())?;
        // Compute both hashes in parallel, because writes on the source may be blocked until the
        // comparison ends.
        let (ours, theirs) = std::thread::scope(|scope| {
            let ours = scope.spawn(|| hash(&view, revision));
            let theirs = source_hash(replica, revision, scratch);
            (ours.join().expect("a hash does not panic"), theirs)
        });
        let (ours, Some(theirs)) = (ours?, theirs?) else {
            let known = replica.compactions().1;
            let reply = replica.source.compacted_beyond(known);
            match replica.runtime.block_on(reply)? {
                Some(compacted) if compacted > revision => {
                    return Err(MigrateError::Unreachable(
                        "the source was compacted".to_owned(),
                    ));
                }
                Some(compacted) => replica.compacted(compacted),
                None => replica.source.next_endpoint(),
            }
            continue;
        };
        if theirs.compact_revision > ours.compact_revision {
            replica.compacted(theirs.compact_revision);
            continue;
        }
        if theirs.hash == ours.hash {
            let hash = Some(ours.hash);
            return Ok(Equal { revision, hash });
        }
        // The hashes differ, but the data may still be equal. When asked for the hash at the
        // compact revision, etcd may return the hash from before the compaction. Also, versions
        // before 3.4.34 and 3.5.16 treat a deletion at that revision differently.
        compare_keys(replica, &view, revision)?;
        return Ok(Equal {
            revision,
            hash: None,
        });
    }
    Err(MigrateError::Unreachable(
        "the source was compacted repeatedly while its hash was computed".to_owned(),
    ))
}

/// The source's hash at `revision`. Returns `None` if the member that responded hasn't reached that
/// revision yet, or if the revision has been compacted.
fn source_hash(
    replica: &Replica<'_>,
    revision: i64,
    scratch: &Path,
) -> Result<Option<snapshot::HashKv>, MigrateError> {
    if replica.bytes <= REMOTE_HASH_BYTES_MAX {
        return match replica.runtime.block_on(replica.source.hash_kv(revision)) {
            Ok(response) => Ok(Some(snapshot::HashKv {
                hash: response.hash,
                hash_revision: revision,
                compact_revision: response.compact_revision,
            })),
            Err(status) if status.code() == Code::OutOfRange => Ok(None),
            Err(status) => Err(status.into()),
        };
    }
    let file = fetch::snapshot(replica.source, replica.runtime, scratch, &mut |_| {})?;
    Ok(snapshot::hash_kv(&file, revision)?.ok())
}

fn hash(view: &Arc<ReadView>, revision: i64) -> Result<HashKv, MigrateError> {
    let mut task = view.hash_kv(revision).map_err(read_error)?;
    loop {
        if let Some(hash) = task.step(STEP_ROWS)? {
            return Ok(hash);
        }
    }
}

fn compare_keys(replica: &Replica<'_>, view: &ReadView, revision: i64) -> Result<(), MigrateError> {
    let mut key = ALL.to_vec();
    loop {
        let reply = replica.source.keys(key.clone(), revision, PAGE_KEYS);
        let theirs = replica.runtime.block_on(reply)?;
        let range = RangeRequest {
            key: key.into(),
            range_end: ALL.into(),
            revision,
            limit: PAGE_KEYS,
            ..Default::default()
        };
        let ours = view.range(&range).map_err(read_error)?;
        let pairs = theirs.kvs.iter().zip(&ours.kvs);
        let other = pairs.into_iter().find(|(theirs, ours)| theirs != ours);
        if theirs.count != ours.count || other.is_some() {
            let key = other.map_or(&[][..], |(theirs, _)| &theirs.key);
            return Err(MigrateError::Fatal(format!(
                "the copy differs from the source at revision {revision} (key {:?}, {} keys in the source, {} in the copy): \
                 please report this",
                String::from_utf8_lossy(key),
                theirs.count,
                ours.count
            )));
        }
        match theirs.kvs.last() {
            Some(last) if theirs.more => key = [&last.key[..], &[0]].concat(),
            _ => return Ok(()),
        }
    }
}

fn read_error(error: ReadError) -> MigrateError {
    MigrateError::Fatal(error.to_string())
}
