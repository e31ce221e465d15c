//! Ties a store to its raft log.
//!
//! Terms and indexes repeat after a restore, so a member's old log can seem to continue its restored
//! store. A file in the store therefore repeats the IDs from the log's header. A store without that
//! file belongs to the log that it is next started with.

use super::Stores;
use crate::types::{Identity, OpenError};
use std::{fs, io, path::Path};
use sternpost_storage::layout;

impl Stores {
    /// Ties the current store to the log with these IDs.
    pub fn set_owner(&self, log: Identity) -> io::Result<()> {
        let store = self.newest()?;
        if read(&store)? == Some(log) {
            Ok(())
        } else {
            write(&store, log)
        }
    }

    /// The IDs of the current store's log, if they are recorded.
    pub fn owner(&self) -> io::Result<Option<Identity>> {
        read(&self.newest()?)
    }

    /// Refuses the log in `wal`, which has the IDs `log`, if the current store belongs to another.
    pub(crate) fn check_owner(&self, wal: &Path, log: Identity) -> Result<(), OpenError> {
        let failed = |source| OpenError::Io {
            path: self.parent().display().to_string(),
            source,
        };
        let store = self.newest().map_err(failed)?;
        let Some(owner) = read(&store).map_err(failed)?.filter(|it| *it != log) else {
            return Ok(());
        };
        let name =
            |it: Identity| format!("member {:x} of cluster {:x}", it.member_id, it.cluster_id);
        Err(OpenError::Identity(format!(
            "the store in {} belongs to {}, but the raft log in {} belongs to {}: move that log away and put the \
             store's own log there (a restore without --wal-dir writes it to DATA-DIR/member/wal)",
            store.display(),
            name(owner),
            wal.display(),
            name(log)
        )))
    }

    /// Gives the store in `next` the owner of the current one. After a failure, the next start does so.
    pub(super) fn pass_owner_on(&self, next: &Path) {
        let owner = self.newest().and_then(|current| read(&current));
        if let Err(error) = owner.and_then(|it| it.map_or(Ok(()), |owner| write(next, owner))) {
            tracing::warn!(%error, "can't record which raft log a received snapshot belongs to");
        }
    }
}

fn write(store: &Path, owner: Identity) -> io::Result<()> {
    layout::write_atomically(&layout::owner(store), encode(owner).as_bytes())
}

/// A damaged file counts as missing, so that it doesn't keep the right log out.
fn read(store: &Path) -> io::Result<Option<Identity>> {
    let bytes = layout::if_found(fs::read(layout::owner(store)))?;
    Ok(bytes.and_then(|bytes| decode(str::from_utf8(&bytes).ok()?)))
}

fn encode(owner: Identity) -> String {
    let ids = format!("{:x} {:x}", owner.member_id, owner.cluster_id);
    format!("{ids} {:x}\n", crc32c::crc32c(ids.as_bytes()))
}

fn decode(text: &str) -> Option<Identity> {
    let mut ids = text.split(' ').map(|id| u64::from_str_radix(id, 16).ok());
    let owner = Identity {
        member_id: ids.next()??,
        cluster_id: ids.next()??,
    };
    (encode(owner) == text).then_some(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Identity = identity(0xa1, 0xc1);

    const fn identity(member_id: u64, cluster_id: u64) -> Identity {
        Identity {
            member_id,
            cluster_id,
        }
    }

    fn accepts(store: &Path, log: Identity) -> bool {
        Stores::new(store)
            .check_owner(Path::new("wal"), log)
            .is_ok()
    }

    #[test]
    fn a_store_and_its_replacement_accept_only_their_own_log() {
        let dir = tempfile::tempdir().unwrap();
        let first = dir.path().join("state");
        let stores = Stores::new(&first);
        let logs = [OWN, identity(0xa2, 0xc1), identity(0xa1, 0xc2)];
        layout::make_dir(&first).unwrap();
        assert_eq!(logs.map(|log| accepts(&first, log)), [true; 3]);
        stores.set_owner(OWN).unwrap();
        assert_eq!(logs.map(|log| accepts(&first, log)), [true, false, false]);
        layout::make_dir(&stores.incoming()).unwrap();
        stores.place(&stores.incoming()).unwrap();
        assert_eq!(logs.map(|log| accepts(&first, log)), [true, false, false]);
    }

    #[test]
    fn a_damaged_file_does_not_keep_the_own_log_out() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("state");
        layout::make_dir(&store).unwrap();
        let intact = encode(OWN).into_bytes();
        for bit in 0..intact.len() * 8 {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(layout::owner(&store), damaged).unwrap();
            assert!(accepts(&store, OWN), "bit {bit}");
        }
        Stores::new(&store).set_owner(OWN).unwrap();
        assert_eq!(read(&store).unwrap(), Some(OWN));
    }
}
