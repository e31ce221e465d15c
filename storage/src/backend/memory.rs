//! An in-memory engine for simulations and for the model tests. It stores rows in copy-on-write
//! ordered maps, so a snapshot shares tree nodes with the live data. All data is lost when the
//! engine is dropped.

use super::{Backend, EngineSizes, FlushPace, Read, Scan, WriteBatch};
use crate::{error::Fault, schema::Family};
use bytes::Bytes;
use imbl::OrdMap;
use std::{
    io,
    ops::Bound,
    path::Path,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

type Rows = OrdMap<Bytes, Bytes>;

/// The name of the only file in a checkpoint. Each row consists of the column family (1 byte), the
/// length of the key (4 bytes), the length of the value (4 bytes), the key and the value. Numbers
/// are big-endian.
pub(crate) const ROWS: &str = "ROWS";

/// The in-memory engine.
#[derive(Default)]
pub(crate) struct Memory {
    state: RwLock<State>,
    /// The data that is guaranteed to survive a power failure.
    flushed: RwLock<State>,
    /// Each snapshot holds a clone of this `Arc`, so the reference count tells how many snapshots
    /// exist.
    held: Arc<()>,
    /// Simulates a write stall: `try_write` writes nothing.
    busy: AtomicBool,
    /// See [`Memory::while_flushing`].
    on_flush: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

#[derive(Clone, Default)]
struct State {
    families: [Rows; 4],
}

/// A snapshot. It holds a clone of `Memory::held`, so that the engine can count its snapshots.
struct MemorySnapshot {
    state: State,
    _held: Arc<()>,
}

fn encode(state: &State) -> Vec<u8> {
    let mut blob = Vec::new();
    for (family, rows) in state.families.iter().enumerate() {
        for (key, value) in rows {
            blob.push(family as u8);
            blob.extend_from_slice(&(key.len() as u32).to_be_bytes());
            blob.extend_from_slice(&(value.len() as u32).to_be_bytes());
            blob.extend_from_slice(key);
            blob.extend_from_slice(value);
        }
    }
    blob
}

fn decode(mut blob: &[u8]) -> Option<State> {
    fn take<'a>(blob: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
        let (taken, rest) = blob.split_at_checked(bytes)?;
        *blob = rest;
        Some(taken)
    }
    let mut state = State::default();
    while !blob.is_empty() {
        let family = usize::from(take(&mut blob, 1)?[0]);
        let lengths = [take(&mut blob, 4)?, take(&mut blob, 4)?].map(|length| {
            length
                .iter()
                .fold(0, |sum, &byte| sum << 8 | usize::from(byte))
        });
        let key = Bytes::copy_from_slice(take(&mut blob, lengths[0])?);
        let value = Bytes::copy_from_slice(take(&mut blob, lengths[1])?);
        state.families.get_mut(family)?.insert(key, value);
    }
    Some(state)
}

impl Memory {
    /// Returns the engine as it would be after a power failure. If `all` is
    /// true, all writes survive; otherwise only the flushed ones do.
    pub(crate) fn after_power_cut(&self, all: bool) -> Self {
        let flushed = self.flushed.read().unwrap_or_else(PoisonError::into_inner);
        let left = if all { self.state() } else { flushed.clone() };
        Self {
            state: RwLock::new(left.clone()),
            flushed: RwLock::new(left),
            ..Self::default()
        }
    }

    /// Starts or ends a simulated write stall. During a stall, `try_write` writes nothing.
    pub(crate) fn set_busy(&self, busy: bool) {
        self.busy.store(busy, Ordering::Relaxed);
    }

    /// Runs `on_flush` during the next flush. Writes made by `on_flush` are not part of that
    /// flush.
    pub(crate) fn while_flushing(&self, on_flush: impl FnOnce() + Send + 'static) {
        let mut slot = self.on_flush.lock().unwrap_or_else(PoisonError::into_inner);
        *slot = Some(Box::new(on_flush));
    }

    /// Loads the checkpoint of an in-memory store from `dir`; `None` if there is none.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>, Fault> {
        let path = dir.join(ROWS);
        if !path.exists() {
            return Ok(None);
        }
        let blob = std::fs::read(&path)
            .map_err(|error| Fault::Backend(format!("reading {}: {error}", path.display())))?;
        let state = decode(&blob).ok_or_else(|| Fault::Corrupt {
            place: path.display().to_string(),
            detail: "truncated row".to_owned(),
        })?;
        Ok(Some(Self {
            flushed: RwLock::new(state.clone()),
            state: RwLock::new(state),
            ..Self::default()
        }))
    }

    fn state(&self) -> State {
        self.state
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Read for Memory {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        self.state
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(family, key, found)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        let rows = self.state().families[family as usize].clone();
        Ok(Box::new(MemoryScan::new(rows, from, until)))
    }
}

impl Read for State {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        let value = self.families[family as usize].get(key);
        if let Some(value) = value {
            found(value);
        }
        Ok(value.is_some())
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        Ok(Box::new(MemoryScan::new(
            self.families[family as usize].clone(),
            from,
            until,
        )))
    }
}

impl Read for MemorySnapshot {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        self.state.get(family, key, found)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.state.scan(family, from, until)
    }
}

impl Backend for Memory {
    fn snapshot(&self) -> Arc<dyn Read> {
        Arc::new(MemorySnapshot {
            state: self.state(),
            _held: self.held.clone(),
        })
    }

    fn try_write(&self, batch: &WriteBatch) -> Result<bool, Fault> {
        if self.busy.load(Ordering::Relaxed) {
            return Ok(false);
        }
        self.write(batch).map(|()| true)
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), Fault> {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        for operation in batch.operations() {
            let rows = &mut state.families[operation.family as usize];
            match operation.value {
                Some(value) => rows.insert(
                    Bytes::copy_from_slice(operation.key),
                    Bytes::copy_from_slice(value),
                ),
                None => rows.remove(operation.key),
            };
        }
        Ok(())
    }

    fn flush_at(&self, _: FlushPace) -> Result<(), Fault> {
        let state = self.state();
        *self.flushed.write().unwrap_or_else(PoisonError::into_inner) = state;
        let on_flush = self
            .on_flush
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(on_flush) = on_flush {
            on_flush();
        }
        Ok(())
    }

    fn sizes(&self) -> Result<EngineSizes, Fault> {
        let state = self.state();
        let bytes = |family: Family| -> u64 {
            state.families[family as usize]
                .iter()
                .map(|(key, value)| (key.len() + value.len()) as u64)
                .sum()
        };
        let data_bytes = bytes(Family::Log) + bytes(Family::Ver) + bytes(Family::Meta);
        let current_copy_bytes = bytes(Family::Cur);
        Ok(EngineSizes {
            data_bytes,
            data_in_use_bytes: data_bytes,
            current_copy_bytes,
            disk_bytes: data_bytes + current_copy_bytes,
        })
    }

    fn unflushed_bytes(&self) -> u64 {
        0
    }

    fn write_stalled(&self) -> bool {
        false
    }

    fn checkpoint(&self, dir: &Path) -> Result<(), Fault> {
        let blob = encode(&self.state());
        let write = || {
            std::fs::create_dir(dir)?;
            std::fs::write(dir.join(ROWS), &blob)
        };
        write().map_err(|error: io::Error| {
            Fault::Backend(format!("writing {}: {error}", dir.display()))
        })
    }

    fn snapshots_held(&self) -> usize {
        Arc::strong_count(&self.held) - 1
    }
}

/// A scan that looks up each row as the successor of the previous key. That is slower than an
/// iterator, but it lets the scan own its map instead of borrowing it.
struct MemoryScan {
    rows: Rows,
    until: Option<Vec<u8>>,
    item: Option<(Bytes, Bytes)>,
}

impl MemoryScan {
    fn new(rows: Rows, from: &[u8], until: Option<&[u8]>) -> Self {
        let mut scan = Self {
            rows,
            until: until.map(<[u8]>::to_vec),
            item: None,
        };
        scan.item = scan.first(Bound::Included(from));
        scan
    }

    fn first(&self, from: Bound<&[u8]>) -> Option<(Bytes, Bytes)> {
        let (key, value) = self
            .rows
            .range::<_, [u8]>((from, Bound::Unbounded))
            .next()?;
        let inside = self
            .until
            .as_deref()
            .is_none_or(|until| key.as_ref() < until);
        inside.then(|| (key.clone(), value.clone()))
    }
}

impl Scan for MemoryScan {
    fn item(&self) -> Option<(&[u8], &[u8])> {
        self.item
            .as_ref()
            .map(|(key, value)| (key.as_ref(), value.as_ref()))
    }

    fn advance(&mut self) -> Result<(), Fault> {
        if let Some((key, _)) = self.item.take() {
            self.item = self.first(Bound::Excluded(&key));
        }
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.item = self.first(Bound::Included(key));
        Ok(())
    }
}
