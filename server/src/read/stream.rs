//! RangeStream: sends a range in chunks. All chunks are read from one pinned view, at the pace of
//! the client.

use super::{ReadClass, Reader, may_range};
use crate::{
    actor::Actor,
    admission::Flow,
    error::ApiError,
    memory::{ConnectionMemory, ResponseMemory, SHORT_RESPONSE_BYTES},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use prost::Message as _;
use std::{
    pin::Pin,
    sync::{Arc, Weak},
};
use sternpost_metrics::AdmissionEvent::MemoryAwaited;
use sternpost_proto::etcdserverpb::{self as pb, range_request::SortTarget};
use sternpost_raft::ChangeItem;
use sternpost_storage::{RangeCursor, StateChange};

/// The encoded messages of type `RangeStreamResponse`, each of which holds its memory.
pub type RangeStream = Pin<Box<dyn Stream<Item = Result<Bytes, ApiError>> + Send>>;

/// The number of keys in the first chunk, as in etcd. It is small, so that the first keys arrive
/// early.
const FIRST_KEYS: usize = 10;
/// The maximum number of keys in a chunk.
const KEYS_MAX: usize = 1 << 16;

/// The cursor of a stream, which pins a view of the store. To release that view, the cursor is
/// dropped when the stream's revision is compacted, even if the client has stopped reading.
type Pinned = Mutex<Option<RangeCursor>>;

/// The open range streams of a member.
pub struct Streams {
    reader: Arc<Reader>,
    open: Mutex<Vec<OpenStream>>,
}

struct OpenStream {
    revision: i64,
    cursor: Weak<Pinned>,
}

impl Streams {
    /// Starts without any open streams.
    pub fn new(reader: Arc<Reader>) -> Self {
        Self {
            reader,
            open: Mutex::default(),
        }
    }

    /// Registers the cursor of a new stream.
    fn add(&self, revision: i64, cursor: RangeCursor) -> Arc<Pinned> {
        let pinned = Arc::new(Mutex::new(Some(cursor)));
        let cursor = Arc::downgrade(&pinned);
        let mut streams = self.open.lock();
        streams.retain(|stream| stream.cursor.strong_count() > 0);
        streams.push(OpenStream { revision, cursor });
        pinned
    }

    /// Ends the streams whose revision was compacted. Runs until the node stops.
    pub async fn follow_compactions(&self) {
        let node = &self.reader.member.node;
        let mut changes = node.feed().changes();
        while let Some(item) = changes.next().await {
            let revision = match item {
                ChangeItem::Next(chunk) => compacted(&chunk.changes),
                ChangeItem::Lagged => Some(node.reads().view().compact_revision()),
            };
            if let Some(revision) = revision {
                self.end_below(revision);
            }
        }
    }

    /// Ends the streams that read below the compact revision, as in etcd. A cursor that is in use
    /// is skipped, because the thread that is using it checks the compact revision itself.
    fn end_below(&self, revision: i64) {
        for stream in self.open.lock().iter() {
            if stream.revision < revision
                && let Some(pinned) = stream.cursor.upgrade()
                && let Some(mut cursor) = pinned.try_lock()
            {
                cursor.take();
            }
        }
    }

    /// Opens a stream for a validated request.
    pub async fn start(
        &self,
        actor: &Actor,
        request: pb::RangeRequest,
    ) -> Result<RangeStream, ApiError> {
        let reader = &self.reader;
        if request.count_only {
            let (mut answer, revision) = reader.range(actor, request).await?;
            answer.header = Some(reader.member.header(revision));
            return Ok(Box::pin(stream::iter([Ok(encode(answer))])));
        }
        if request.sort_target() != SortTarget::Key {
            return sorted(reader, actor, request).await;
        }
        if !request.serializable {
            reader.read_index().await?;
        }
        let opener = reader.clone();
        // Counting keys at an old revision may be slow.
        let class = if request.revision > 0 {
            ReadClass::Long
        } else {
            ReadClass::Short
        };
        let (principal, flow) = (
            actor.principal(),
            Flow::of(&reader.member, actor, &request.key),
        );
        let opened = move || -> Result<_, ApiError> {
            let view = opener.trusted_view()?;
            may_range(&principal, &view, &request)?;
            Ok((view.cursor(&request)?, view.revision()))
        };
        let (cursor, current) = reader.pool.run_for((flow, 0), class, opened).await??;
        let revision = cursor.revision();
        let range = ChunkedRange {
            bytes_max: reader
                .member
                .config
                .max_request_bytes
                .min(SHORT_RESPONSE_BYTES / 2),
            keys_max: FIRST_KEYS,
            cursor: self.add(revision, cursor),
            reader: reader.clone(),
            account: actor.account(),
            flow,
            current,
            revision,
        };
        Ok(Box::pin(stream::try_unfold(
            Some(range),
            async |rest| match rest {
                Some(rest) => rest.next().await.map(Some),
                None => Ok(None),
            },
        )))
    }
}

/// The newest compact revision in these changes.
fn compacted(changes: &[StateChange]) -> Option<i64> {
    changes.iter().rev().find_map(|change| match change {
        StateChange::Compacted(revision) => Some(*revision),
        _ => None,
    })
}

/// Executes a range that is sorted by something other than the key, and splits the response.
/// Sorting needs the whole result in memory.
async fn sorted(
    reader: &Arc<Reader>,
    actor: &Actor,
    request: pb::RangeRequest,
) -> Result<RangeStream, ApiError> {
    let buffers = reader.encoded_range(actor, request).await?;
    let bytes_max = reader.member.config.max_request_bytes;
    // The decoded keys refer to the buffers, and so keep their memory reserved.
    let split = move || {
        let mut whole = pb::RangeResponse::default();
        for buffer in buffers {
            whole
                .merge(buffer)
                .expect("a buffer ends between two fields");
        }
        split_chunks(whole, bytes_max)
    };
    let (chunks, account) = (
        reader.pool.run(ReadClass::Long, split).await?,
        actor.account(),
    );
    Ok(Box::pin(
        stream::iter(chunks).map(move |chunk| Ok(account.attach(encode(chunk)))),
    ))
}

fn encode(chunk: pb::RangeResponse) -> Bytes {
    let range_response = Some(chunk);
    pb::RangeStreamResponse { range_response }
        .encode_to_vec()
        .into()
}

/// Splits a response into chunks of about `bytes_max`. The first chunk has few keys. The last chunk
/// carries the fields that describe the whole range.
fn split_chunks(mut whole: pb::RangeResponse, bytes_max: usize) -> Vec<pb::RangeResponse> {
    let mut parts = Vec::new();
    let (mut part, mut bytes) = (pb::RangeResponse::default(), 0);
    for kv in std::mem::take(&mut whole.kvs) {
        let is_first = parts.is_empty() && part.kvs.len() == FIRST_KEYS;
        if is_first || bytes >= bytes_max {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
        bytes += kv.encoded_len();
        part.kvs.push(kv);
    }
    whole.kvs = part.kvs;
    parts.push(whole);
    parts
}

/// The part of a range stream that hasn't been sent yet.
struct ChunkedRange {
    reader: Arc<Reader>,
    /// The store's revision when the stream was opened.
    current: i64,
    /// The revision that is read.
    revision: i64,
    cursor: Arc<Pinned>,
    account: ConnectionMemory,
    flow: Flow,
    keys_max: usize,
    bytes_max: usize,
}

impl ChunkedRange {
    /// Returns the next chunk, and the rest of the stream unless this was the last chunk.
    async fn next(self) -> Result<(Bytes, Option<Self>), ApiError> {
        // The last key of a chunk may exceed the limit by a whole value.
        let reservation = self
            .account
            .reserve(2 * self.bytes_max, MemoryAwaited)
            .await?;
        let reader = self.reader.clone();
        reader
            .pool
            .run_for((self.flow, self.keys_max as u64), ReadClass::Short, || {
                self.read(reservation)
            })
            .await?
    }

    fn read(mut self, reservation: ResponseMemory) -> Result<(Bytes, Option<Self>), ApiError> {
        self.check_compaction()?;
        let chunk = self.read_chunk()?;
        let is_last = chunk.header.is_some();
        let mut encoded = encode(chunk);
        self.size_next(encoded.len());
        reservation.attach(std::slice::from_mut(&mut encoded));
        Ok((encoded, (!is_last).then_some(self)))
    }

    /// Only the last chunk has a header and the fields that describe the whole range.
    fn read_chunk(&self) -> Result<pb::RangeResponse, ApiError> {
        let mut cursor = self.cursor.lock();
        let cursor = cursor.as_mut().ok_or(ApiError::Compacted)?;
        let mut chunk = pb::RangeResponse {
            kvs: cursor.next_chunk(self.keys_max, self.bytes_max)?,
            ..Default::default()
        };
        if cursor.is_finished() {
            chunk.header = Some(self.reader.member.header(self.current));
            (chunk.more, chunk.count) = (cursor.more(), cursor.count());
        }
        Ok(chunk)
    }

    fn check_compaction(&self) -> Result<(), ApiError> {
        let compacted = self.reader.member.node.reads().view().compact_revision() > self.revision;
        if compacted {
            Err(ApiError::Compacted)
        } else {
            Ok(())
        }
    }

    /// Adjusts the number of keys in the next chunk, so that the chunk size approaches the maximum
    /// request size.
    fn size_next(&mut self, bytes: usize) {
        if bytes > self.bytes_max {
            self.keys_max = (self.keys_max / 2).max(1);
        } else if bytes < self.bytes_max / 2 {
            self.keys_max = (self.keys_max * 2).min(KEYS_MAX);
        }
    }
}
