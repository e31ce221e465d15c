//! The writer's state: the engine with the pending changes of the current
//! batch. All changes reach the engine through this module.

use super::{
    count::{CountTable, Counts},
    overlay::{Overlay, Pending},
    page_counts::PageCounts,
    source::Source,
};
use crate::{
    backend::{Backend, Layered, Read, StagedWrite, WriteBatch, get_owned},
    cluster::ClusterState,
    error::Fault,
    failpoint,
    ids::Revision,
    lease::LeaseCount,
    schema::{
        self, Family, corrupt,
        meta::{self, StateRow},
        rows::log_key,
    },
};
use bytes::Bytes;
use std::sync::Arc;

/// The deletions and copied values of an entry are spilled to files whenever they take this much
/// memory, which is the case after about 17,000 keys of 40 bytes.
const SPILL_BYTES: usize = 8 << 20;

/// The writer's state, including pending changes.
pub(crate) struct Writer {
    pub backend: Arc<dyn Backend>,
    pub overlay: Overlay,
    pub counts: Counts,
    /// Only views use them. An entry reads a revision that it may still change.
    pub page_counts: Arc<PageCounts>,
    pub state: StateRow,
    pub cluster: ClusterState,
    pub leases: LeaseCount,
    /// Whether the row of the terms is outdated. It is large, so a batch writes it only once.
    pub has_unsaved_terms: bool,
    /// Called when the disk is full.
    pub on_disk_full: DiskFullHandler,
    /// [`SPILL_BYTES`], except in tests. No result depends on it.
    pub spill_bytes: usize,
    spill: Option<Spill>,
}

/// Pending changes that were moved from the overlay to files (ADR 0046).
struct Spill {
    files: Box<dyn StagedWrite>,
    /// The engine with those of the changes that the rest of the entry may read.
    state: Layered,
}

/// Called when the disk is full. Waits, then returns whether to retry.
pub(crate) type DiskFullHandler = Box<dyn FnMut(&Fault) -> bool + Send>;

impl Writer {
    /// Loads the state that is kept in memory. Writes the format number if the store is new, or has
    /// a lower one.
    pub(crate) fn open(backend: Arc<dyn Backend>) -> Result<Self, Fault> {
        let read = &*backend;
        let format = match get_owned(read, Family::Meta, meta::FORMAT)? {
            Some(format) => meta::check_format(&format)?,
            None => {
                check_empty(read)?;
                0
            }
        };
        if format < schema::FORMAT {
            write_format(read)?;
        }
        let state = match get_owned(read, Family::Meta, meta::STATE)? {
            Some(row) => StateRow::decode(&row)?,
            None => StateRow::default(),
        };
        let counts = Counts::new(CountTable::load(read)?);
        let cluster = ClusterState::load(read)?;
        Ok(Self {
            backend,
            overlay: Overlay::default(),
            counts,
            page_counts: Arc::default(),
            state,
            cluster,
            leases: LeaseCount::default(),
            has_unsaved_terms: false,
            on_disk_full: Box::new(|_| false),
            spill_bytes: SPILL_BYTES,
            spill: None,
        })
    }

    /// The state, including pending changes.
    pub(crate) fn pending(&self) -> Pending<'_> {
        self.overlay
            .over(below_overlay(&self.spill, &*self.backend))
    }

    /// Whether pending changes are in files. They must be written before the next entry is applied.
    pub(crate) fn has_spilled(&self) -> bool {
        self.spill.is_some()
    }

    /// Moves the pending changes to files, if the engine has any. They stay readable. `emptied` has the
    /// first and the last key of ranges whose keys were all deleted. `copies` has new versions, each
    /// with an older one of the same value.
    pub(crate) fn spill(
        &mut self,
        emptied: &[(Bytes, Bytes)],
        copies: &[(Revision, Revision)],
    ) -> Result<(), Fault> {
        self.begin_spill();
        if let Some(Spill { state, .. }) = &self.spill {
            for (first, last) in emptied {
                state.hide(Family::Cur, first.clone(), last.clone());
            }
            // The rest of the entry takes only the value from such a row.
            for &(copy, original) in copies {
                state.alias(Family::Log, &log_key(copy), &log_key(original));
            }
            self.overlay.copy_readable(state);
        }
        self.spill_unread()
    }

    /// Like [`Self::spill`], for changes that the entry won't read again.
    pub(crate) fn spill_unread(&mut self) -> Result<(), Fault> {
        self.begin_spill();
        if let Some(Spill { files, .. }) = &mut self.spill {
            with_space(&mut self.on_disk_full, || files.add(self.overlay.changes()))?;
            self.overlay.clear();
        }
        Ok(())
    }

    fn begin_spill(&mut self) {
        if self.spill.is_none() {
            self.spill = self.backend.stage().map(|files| Spill {
                files,
                state: Layered::new(Some(self.backend.clone() as Arc<dyn Read>)),
            });
        }
    }

    /// The state in the engine, without pending changes. The result carries the writer's current
    /// revision. That revision matches the engine's data only if the changes of all earlier entries
    /// have been written.
    pub(crate) fn written(&self) -> Source<'_> {
        Source {
            read: &*self.backend,
            revision: self.state.revision,
            compact_revision: self.state.compact_revision,
            jumps: &self.cluster.jumps.made,
            counts: None,
            page_counts: None,
        }
    }

    /// Writes the pending changes together with the applied mark (the position of the last applied
    /// entry). Must be called between entries, so that the mark never points to a partly applied
    /// entry.
    pub(crate) fn write_out(&mut self) -> Result<(), Fault> {
        self.add_state_rows()?;
        let (wait, changes) = (&mut self.on_disk_full, self.overlay.changes());
        match self.spill.take() {
            None => with_space(wait, || self.backend.write(changes))?,
            Some(Spill { mut files, .. }) => {
                with_space(wait, || files.add(changes))?;
                with_space(wait, || files.commit())?;
            }
        }
        self.clear_pending()
    }

    /// Like [`Self::write_out`], but doesn't wait: returns false and keeps the
    /// pending changes if the engine would block.
    pub(crate) fn try_write_out(&mut self) -> Result<bool, Fault> {
        self.add_state_rows()?;
        if !self.backend.try_write(self.overlay.changes())? {
            return Ok(false);
        }
        self.clear_pending().map(|()| true)
    }

    /// Adds the changed rows of the key count table and the terms, and the state row (revision,
    /// applied mark and digest), to the pending changes.
    fn add_state_rows(&mut self) -> Result<(), Fault> {
        let base = below_overlay(&self.spill, &*self.backend);
        self.counts.store(&mut self.overlay, base)?;
        let state = self.state;
        self.overlay.batch().put_with(
            Family::Meta,
            |key| key.extend_from_slice(meta::STATE),
            |value| state.encode(value),
        );
        crate::terms::save(self);
        failpoint!("beforeCommit", Fault::Backend);
        Ok(())
    }

    fn clear_pending(&mut self) -> Result<(), Fault> {
        failpoint!("afterCommit");
        self.overlay.clear();
        self.counts.search_gaps(&*self.backend)
    }
}

/// The state that the overlay's changes apply to.
fn below_overlay<'a>(spill: &'a Option<Spill>, backend: &'a dyn Read) -> &'a dyn Read {
    match spill {
        Some(spill) => &spill.state,
        None => backend,
    }
}

/// Repeats a write while the disk is full, for as long as `wait` agrees.
fn with_space(
    wait: &mut DiskFullHandler,
    mut write: impl FnMut() -> Result<(), Fault>,
) -> Result<(), Fault> {
    loop {
        match write() {
            Err(full @ Fault::DiskFull(_)) if wait(&full) => {}
            result => return result,
        }
    }
}

/// Checks that a store without a format number is empty. If such a store contains rows, Sternpost
/// didn't create it.
fn check_empty(backend: &dyn Backend) -> Result<(), Fault> {
    for family in Family::ALL {
        if let Some((key, _)) = backend.scan(family, &[], None)?.item() {
            return Err(corrupt(family, key, "rows without a format number"));
        }
    }
    Ok(())
}

fn write_format(backend: &dyn Backend) -> Result<(), Fault> {
    let mut batch = WriteBatch::default();
    batch.put(Family::Meta, meta::FORMAT, &schema::FORMAT.to_be_bytes());
    backend.write(&batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        backend::{Memory, Rocks},
        fixture::options,
    };
    use tempfile::TempDir;

    #[test]
    fn a_store_with_rows_but_no_format_number_is_rejected_unchanged() {
        for family in Family::ALL {
            let backend = Arc::new(Memory::default());
            let mut batch = WriteBatch::default();
            batch.put(family, b"foreign", b"row");
            backend.write(&batch).unwrap();
            let Err(Fault::Corrupt { detail, .. }) = Writer::open(backend.clone()) else {
                panic!("a row in {} is not reported as corrupt", family.name());
            };
            assert_eq!(detail, "rows without a format number");
            let format = get_owned(&*backend, Family::Meta, meta::FORMAT).unwrap();
            assert_eq!(format, None);
        }
    }

    #[test]
    fn reopening_a_store_writes_nothing() {
        let directory = TempDir::new().unwrap();
        let backend = Arc::new(Rocks::open(&options(directory.path())).unwrap());
        Writer::open(backend.clone()).unwrap();
        let written = backend.unflushed_bytes();
        assert!(written > 0, "a new store gets its format number");
        Writer::open(backend.clone()).unwrap();
        assert_eq!(backend.unflushed_bytes(), written);
    }

    #[test]
    fn a_lower_format_number_is_raised() {
        for format in 1..schema::FORMAT {
            let backend = Arc::new(Memory::default());
            let mut batch = WriteBatch::default();
            batch.put(Family::Meta, meta::FORMAT, &format.to_be_bytes());
            backend.write(&batch).unwrap();
            Writer::open(backend.clone()).unwrap();
            let raised = get_owned(&*backend, Family::Meta, meta::FORMAT).unwrap();
            assert_eq!(raised.unwrap(), schema::FORMAT.to_be_bytes());
        }
    }
}
