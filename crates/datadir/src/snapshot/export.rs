//! Writes the content of one read view (a consistent snapshot of the store) as a bbolt file with
//! etcd's buckets. The caller receives the file as a series of byte chunks, called pieces.
//!
//! All rows are read twice. The first pass only computes the layout, because a bbolt file begins
//! with its total length and the position of its root page. The second pass writes the file. Only
//! the layout is kept between the passes.
//!
//! On a processor without SHA instructions, hashing a piece takes longer than writing it. So a
//! second thread hashes each piece while the next one is written.

use super::schema::{self, Reader};
use aws_lc_rs::digest;
use bytes::Bytes;
use std::{io, mem, ops::ControlFlow, sync::Arc, thread};
use sternpost_bolt::{Layout, Writer};
use sternpost_storage::{Fault, HistoryRows, ReadView};

/// The work is done in steps. A step ends after `STEP_ROWS` rows or `STEP_BYTES` bytes, which takes
/// about a millisecond.
const STEP_ROWS: usize = 1024;
const STEP_BYTES: usize = 256 << 10;
/// The maximum number of steps in one call of `Export::next`. If the values are large, this many
/// steps are enough to fill a piece.
const STEPS_MAX: usize = 16;
/// Minimum size of a piece, except for the last one.
const PIECE_BYTES: usize = 1 << 20;

/// A snapshot that is being written. It pins the view until it is dropped.
pub struct Export {
    view: Arc<ReadView>,
    pass: Pass,
    layout: Option<Layout>,
    /// The SHA-256 of all pieces before `unhashed`.
    digest: digest::Context,
    /// The piece that was returned last.
    unhashed: Bytes,
}

/// The next part of a snapshot.
pub enum Piece {
    /// No data yet: call again.
    Nothing,
    /// Bytes of the file.
    Data(Bytes),
    /// The SHA-256 of the whole file, which ends the snapshot.
    Digest(Bytes),
}

/// One pass over all rows.
struct Pass {
    reader: Reader,
    writer: Writer,
    history: HistoryRows,
    ended: Option<Layout>,
}

impl Export {
    /// Starts the first pass of a backup.
    pub fn begin(view: Arc<ReadView>) -> Result<Self, Fault> {
        Self::begin_for(view, Reader::Backup)
    }

    /// Like [`Export::begin`], for a client, which may restore the file for etcd.
    pub fn for_client(view: Arc<ReadView>) -> Result<Self, Fault> {
        Self::begin_for(view, Reader::Restore)
    }

    /// Like [`Export::begin`], for an etcd member of this cluster, which uses the file as it is.
    pub fn for_etcd_member(view: Arc<ReadView>) -> Result<Self, Fault> {
        Self::begin_for(view, Reader::EtcdMember)
    }

    fn begin_for(view: Arc<ReadView>, reader: Reader) -> Result<Self, Fault> {
        Ok(Self {
            pass: Pass::begin(&view, reader, Writer::measuring())?,
            layout: None,
            digest: digest::Context::new(&digest::SHA256),
            unhashed: Bytes::new(),
            view,
        })
    }

    /// Writes the whole snapshot.
    pub fn write_to(mut self, out: &mut dyn io::Write) -> anyhow::Result<()> {
        loop {
            match self.next(&mut || ())? {
                Piece::Nothing => {}
                Piece::Data(bytes) => out.write_all(&bytes)?,
                Piece::Digest(bytes) => return Ok(out.write_all(&bytes)?),
            }
        }
    }

    /// The length of the file; 0 during the first pass.
    pub fn bytes(&self) -> u64 {
        self.layout.map_or(0, |layout| layout.bytes())
    }

    /// The version of etcd that the file is written for, if the cluster has one.
    pub fn etcd_version(&self) -> Option<&str> {
        schema::etcd_version(&self.view)
    }

    /// Continues the snapshot. `pause` is called after each step to throttle the work.
    pub fn next(&mut self, pause: &mut dyn FnMut()) -> Result<Piece, Fault> {
        let unhashed = mem::take(&mut self.unhashed);
        hash_during(&mut self.digest, &unhashed, || {
            self.pass.fill_piece(&self.view, pause)
        })?;
        if self.layout.is_none() {
            if let Some(layout) = self.pass.ended {
                self.pass = Pass::begin(&self.view, self.pass.reader, Writer::writing(layout))?;
                self.layout = Some(layout);
            }
            return Ok(Piece::Nothing);
        }
        self.unhashed = self.pass.writer.take().into();
        if !self.unhashed.is_empty() {
            return Ok(Piece::Data(self.unhashed.clone()));
        }
        if self.pass.ended.is_none() {
            return Ok(Piece::Nothing);
        }
        let digest = self.digest.clone().finish();
        Ok(Piece::Digest(Bytes::copy_from_slice(digest.as_ref())))
    }
}

/// Adds `data` to `digest` on a second thread while `work` runs, or afterwards if no thread can be
/// started.
fn hash_during<T>(digest: &mut digest::Context, data: &[u8], work: impl FnOnce() -> T) -> T {
    if data.is_empty() {
        return work();
    }
    let (started, result) = thread::scope(|scope| {
        let hasher = thread::Builder::new().name("snapshot-hash".into());
        let started = hasher.spawn_scoped(scope, || digest.update(data));
        (started.is_ok(), work())
    });
    if !started {
        digest.update(data);
    }
    result
}

impl Pass {
    fn begin(view: &Arc<ReadView>, reader: Reader, mut writer: Writer) -> Result<Self, Fault> {
        for (bucket, rows) in schema::buckets_before(view) {
            put_all(&mut writer, bucket, rows)?;
        }
        writer.bucket(schema::KEY.as_bytes()).map_err(write_error)?;
        Ok(Self {
            reader,
            writer,
            history: view.history_rows(),
            ended: None,
        })
    }

    /// Runs steps until a piece is full or the pass has ended, but at most `STEPS_MAX`.
    fn fill_piece(&mut self, view: &ReadView, pause: &mut dyn FnMut()) -> Result<(), Fault> {
        for _ in 0..STEPS_MAX {
            if self.ended.is_some() || self.writer.ready() >= PIECE_BYTES {
                break;
            }
            self.step(view)?;
            pause();
        }
        Ok(())
    }

    fn step(&mut self, view: &ReadView) -> Result<(), Fault> {
        let (mut rows, mut bytes, mut put) = (0, 0, Ok(()));
        let writer = &mut self.writer;
        let is_last = self.history.step(&mut |key, value| {
            put = writer.put(key, value);
            rows += 1;
            bytes += key.len() + value.len();
            if put.is_ok() && rows < STEP_ROWS && bytes < STEP_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        put.map_err(write_error)?;
        if is_last {
            put_all(
                writer,
                schema::LEASE,
                schema::leases(view.leases()?, self.reader),
            )?;
            for (bucket, rows) in schema::buckets_after(view, self.reader) {
                put_all(writer, bucket, rows)?;
            }
            self.ended = Some(writer.finish().map_err(write_error)?);
        }
        Ok(())
    }
}

fn put_all(
    writer: &mut Writer,
    bucket: &str,
    rows: impl IntoIterator<Item = schema::Row>,
) -> Result<(), Fault> {
    writer.bucket(bucket.as_bytes()).map_err(write_error)?;
    for (key, value) in rows {
        writer.put(&key, &value).map_err(write_error)?;
    }
    Ok(())
}

/// Converts an error of the bbolt writer to a `Fault`. Such an error is never expected, because
/// both passes give the writer the same sorted rows.
fn write_error(error: sternpost_bolt::Error) -> Fault {
    Fault::Backend(format!("the snapshot can't be written: {error}"))
}
