//! Writes the content of one read view (a consistent snapshot of the store) as a bbolt file with
//! etcd's buckets. The caller receives the file as a series of byte chunks, called pieces.
//!
//! All rows are read twice. The first pass only computes the layout, because a bbolt file begins
//! with its total length and the position of its root page. The second pass writes the file. Only
//! the layout is kept between the passes.

use super::schema;
use aws_lc_rs::digest;
use bytes::Bytes;
use std::{ops::ControlFlow, sync::Arc};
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
    /// The SHA-256 of the bytes written so far; `None` once the digest has been returned.
    digest: Option<digest::Context>,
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
    writer: Writer,
    history: HistoryRows,
    ended: Option<Layout>,
}

impl Export {
    /// Starts the first pass.
    pub fn begin(view: Arc<ReadView>) -> Result<Self, Fault> {
        Ok(Self {
            pass: Pass::begin(&view, Writer::measuring())?,
            layout: None,
            digest: Some(digest::Context::new(&digest::SHA256)),
            view,
        })
    }

    /// The length of the file; 0 during the first pass.
    pub fn bytes(&self) -> u64 {
        self.layout.map_or(0, |layout| layout.bytes())
    }

    /// Continues the snapshot. `pause` is called after each step to throttle the work. This function
    /// must not be called again after it has returned the digest.
    pub fn next(&mut self, pause: &mut dyn FnMut()) -> Result<Piece, Fault> {
        for _ in 0..STEPS_MAX {
            if self.pass.ended.is_some() || self.pass.writer.ready() >= PIECE_BYTES {
                break;
            }
            self.pass.step(&self.view)?;
            pause();
        }
        if self.layout.is_none() {
            if let Some(layout) = self.pass.ended {
                self.pass = Pass::begin(&self.view, Writer::writing(layout))?;
                self.layout = Some(layout);
            }
            return Ok(Piece::Nothing);
        }
        let data = self.pass.writer.take();
        if !data.is_empty() {
            if let Some(digest) = &mut self.digest {
                digest.update(&data);
            }
            return Ok(Piece::Data(data.into()));
        }
        let digest = self.digest.take_if(|_| self.pass.ended.is_some());
        Ok(digest.map_or(Piece::Nothing, |digest| {
            Piece::Digest(Bytes::copy_from_slice(digest.finish().as_ref()))
        }))
    }
}

impl Pass {
    fn begin(view: &Arc<ReadView>, mut writer: Writer) -> Result<Self, Fault> {
        for (bucket, rows) in schema::buckets_before(view) {
            put_all(&mut writer, bucket, rows)?;
        }
        writer.bucket(schema::KEY.as_bytes()).map_err(write_error)?;
        Ok(Self {
            writer,
            history: view.history_rows(),
            ended: None,
        })
    }

    fn step(&mut self, view: &ReadView) -> Result<(), Fault> {
        let (mut rows, mut bytes, mut put) = (0, 0, Ok(()));
        let writer = &mut self.writer;
        let is_last = self.history.step(&mut |key, value| {
            put = writer.put(key, value);
            rows += 1;
            bytes += key.len() + value.len();
            match put.is_ok() && rows < STEP_ROWS && bytes < STEP_BYTES {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        put.map_err(write_error)?;
        if is_last {
            put_all(writer, schema::LEASE, schema::leases(view.leases()?))?;
            for (bucket, rows) in schema::buckets_after(view) {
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
