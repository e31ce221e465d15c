//! Prepares the directory of a member that joins a cluster with etcd members.

use super::{DataDir, pending_takeover::PendingTakeover};
use crate::inventory::path_error;
use crate::takeover::{EntryId, StoredMode, TakeoverNote, received};
use std::fs::File;
use sternpost_raft::{Identity, LogBuilder};
use sternpost_storage::LogMark;

/// With a file like this in its log directory, etcd exits. Otherwise it would join under this
/// member's ID, without this member's votes and entries.
const ETCD_BLOCKER: &str = "taken-over-by-sternpost.wal";

/// Creates the data of a member that has taken over an empty etcd log.
pub fn prepare_mixed(dir: &DataDir, identity: Identity) -> anyhow::Result<()> {
    let blocker = dir.wal.join(ETCD_BLOCKER);
    File::create(&blocker).map_err(|error| path_error(&blocker, &error))?;
    dir.mode_file().write(Some(StoredMode::Mixed))?;
    let pending = PendingTakeover::of(&dir.member, &dir.wal);
    pending
        .remove()
        .map_err(|error| path_error(&dir.member, &error))?;
    pending.begin(&[])?;
    received::build_empty(&pending.state())?;
    let log = LogBuilder::begin(&pending.log(), identity, LogMark::default());
    log.and_then(|log| log.finish(0, identity.member_id, None))?;
    pending.finish(&TakeoverNote::new(EntryId::default(), Vec::new()))?;
    pending.install()
}
