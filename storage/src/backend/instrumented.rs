//! An in-memory engine for tests, which counts operations and can simulate a full disk.

use super::{Backend, EngineSizes, FlushPace, Memory, Read, Scan, WriteBatch};
use crate::{error::Fault, schema::Family};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

/// Passes all operations on to a [`Memory`] engine.
#[derive(Default)]
pub(crate) struct Instrumented {
    memory: Memory,
    /// This many of the next writes fail as if the disk were full.
    pub failures_left: AtomicUsize,
    /// The number of lookups in the column family `cur` (the current version of each key).
    pub lookups: AtomicU64,
    /// The number of attempted writes.
    pub writes: AtomicU64,
}

impl Read for Instrumented {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        if family == Family::Cur {
            self.lookups.fetch_add(1, Relaxed);
        }
        self.memory.get(family, key, found)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.memory.scan(family, from, until)
    }
}

impl Backend for Instrumented {
    fn snapshot(&self) -> Arc<dyn Read> {
        self.memory.snapshot()
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), Fault> {
        self.writes.fetch_add(1, Relaxed);
        let decrement = |left: usize| left.checked_sub(1);
        match self.failures_left.try_update(Relaxed, Relaxed, decrement) {
            Ok(_) => Err(Fault::DiskFull("full".to_owned())),
            Err(_) => self.memory.write(batch),
        }
    }

    fn try_write(&self, batch: &WriteBatch) -> Result<bool, Fault> {
        match self.write(batch) {
            Err(Fault::DiskFull(_)) => Ok(false),
            written => written.map(|()| true),
        }
    }

    fn flush_at(&self, pace: FlushPace) -> Result<(), Fault> {
        self.memory.flush_at(pace)
    }

    fn sizes(&self) -> Result<EngineSizes, Fault> {
        self.memory.sizes()
    }

    fn unflushed_bytes(&self) -> u64 {
        self.memory.unflushed_bytes()
    }

    fn write_stalled(&self) -> bool {
        self.memory.write_stalled()
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), Fault> {
        self.memory.checkpoint(dir)
    }

    fn snapshots_held(&self) -> usize {
        self.memory.snapshots_held()
    }
}
