//! RangeStream: sends a range in chunks. All chunks are read from one pinned view, at the pace of
//! the client.

use super::{ReadClass, Reader, may_range};
use crate::{actor::Actor, error::ApiError};
use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use prost::Message as _;
use std::{
    pin::Pin,
    sync::{Arc, Weak},
};
use sternpost_proto::{
    etcdserverpb::{self as pb, range_request::SortTarget},
    mvccpb,
};
use sternpost_raft::ChangeItem;
use sternpost_storage::{RangeCursor, ReadView, StateChange};
use tonic::Status;

/// The response stream.
pub type RangeStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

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
            let only = pb::RangeStreamResponse {
                range_response: Some(answer),
            };
            return Ok(Box::pin(stream::iter([Ok(only)])));
        }
        if request.sort_target() != SortTarget::Key {
            return sorted(reader, actor, request).await;
        }
        if !request.serializable {
            reader.read_index().await?;
        }
        let reads = reader.member.node.reads().clone();
        // Counting keys at an old revision may be slow.
        let class = match request.revision > 0 {
            true => ReadClass::Long,
            false => ReadClass::Short,
        };
        let (principal, account) = (actor.principal(), actor.account());
        let bytes_max = reader.member.config.max_request_bytes;
        let opened = move || -> Result<_, ApiError> {
            // Other requests of the same client may have used up its memory limit since this one
            // was admitted.
            if account.is_over_limit() {
                return Err(ApiError::RequestTooManyRequests);
            }
            let view = reads.view();
            may_range(&principal, &view, &request)?;
            let mut cursor = view.cursor(&request)?;
            let ready = cursor.next_chunk(FIRST_KEYS, bytes_max)?;
            let (current, revision) = (view.revision(), cursor.revision());
            Ok((cursor, ready, current, revision))
        };
        let (cursor, ready, current, revision) = reader.pool.run(class, opened).await??;
        let charge = actor.account().charge(bytes(&ready));
        let parts = ChunkedRange {
            bytes_max,
            keys_max: FIRST_KEYS,
            cursor: self.add(revision, cursor),
            reader: reader.clone(),
            current,
            revision,
            ready,
        };
        let parts = stream::unfold((Some(parts), charge), |(parts, mut charge)| async move {
            // The next chunk is polled only after the client has received the previous one.
            let parts = parts?;
            Some(match parts.next().await {
                Ok((part, rest)) => {
                    let sent = part
                        .range_response
                        .as_ref()
                        .map_or(0, |part| bytes(&part.kvs));
                    let ready = rest.as_ref().map_or(0, |rest| bytes(&rest.ready));
                    charge.set(sent + ready);
                    charge.moved(sent);
                    (Ok(part), (rest, charge))
                }
                Err(error) => (Err(error.into()), (None, charge)),
            })
        });
        Ok(Box::pin(parts))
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
    reader: &Reader,
    actor: &Actor,
    request: pb::RangeRequest,
) -> Result<RangeStream, ApiError> {
    let read = |view: &ReadView, request: &pb::RangeRequest| {
        let answer = view.range(request)?;
        let bytes = answer.encoded_len() as u64;
        Ok(((answer, view.revision()), bytes))
    };
    let ((mut answer, revision), reservation) = reader.range_with(actor, request, read).await?;
    let charge = actor.account().charge(bytes(&answer.kvs));
    answer.header = Some(reader.member.header(revision));
    let parts = split_chunks(answer, reader.member.config.max_request_bytes);
    Ok(Box::pin(stream::iter(parts).map(move |part| {
        // The memory stays reserved until the last chunk is sent.
        let _ = &reservation;
        charge.moved(bytes(&part.kvs));
        Ok(pb::RangeStreamResponse {
            range_response: Some(part),
        })
    })))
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

/// The encoded size of these pairs.
fn bytes(kvs: &[mvccpb::KeyValue]) -> usize {
    kvs.iter().map(mvccpb::KeyValue::encoded_len).sum()
}

/// The part of a range stream that hasn't been sent yet.
struct ChunkedRange {
    reader: Arc<Reader>,
    /// The store's revision when the stream was opened.
    current: i64,
    /// The revision that is read.
    revision: i64,
    cursor: Arc<Pinned>,
    /// The next chunk to send. If the cursor has no more keys, this is the last chunk.
    ready: Vec<mvccpb::KeyValue>,
    keys_max: usize,
    bytes_max: usize,
}

impl ChunkedRange {
    /// Returns the next chunk, and the rest of the stream unless this was the last chunk.
    async fn next(mut self) -> Result<(pb::RangeStreamResponse, Option<Self>), ApiError> {
        let mut part = pb::RangeResponse {
            kvs: std::mem::take(&mut self.ready),
            ..Default::default()
        };
        let whole = if part.kvs.is_empty() {
            self.whole()?
        } else {
            self.size_next(&part.kvs);
            let reader = self.reader.clone();
            let read_ahead = move || -> Result<_, ApiError> {
                let whole = self.read_ahead()?;
                Ok((self, whole))
            };
            let whole;
            (self, whole) = reader.pool.run(ReadClass::Short, read_ahead).await??;
            whole
        };
        // Only the last chunk has a header and the fields that describe the whole range.
        let is_last = self.ready.is_empty();
        if is_last {
            part.header = Some(self.reader.member.header(self.current));
            (part.more, part.count) = whole;
        }
        let response = pb::RangeStreamResponse {
            range_response: Some(part),
        };
        Ok((response, (!is_last).then_some(self)))
    }

    /// Reads the next chunk. Returns the values for the response fields `more` and `count`.
    fn read_ahead(&mut self) -> Result<(bool, i64), ApiError> {
        self.check_compaction()?;
        let mut cursor = self.cursor.lock();
        let cursor = cursor.as_mut().ok_or(ApiError::Compacted)?;
        self.ready = cursor.next_chunk(self.keys_max, self.bytes_max)?;
        Ok((cursor.more(), cursor.count()))
    }

    fn whole(&self) -> Result<(bool, i64), ApiError> {
        let cursor = self.cursor.lock();
        let cursor = cursor.as_ref().ok_or(ApiError::Compacted)?;
        Ok((cursor.more(), cursor.count()))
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
    fn size_next(&mut self, kvs: &[mvccpb::KeyValue]) {
        let bytes = bytes(kvs);
        if bytes > self.bytes_max {
            self.keys_max = (self.keys_max / 2).max(1);
        } else if bytes < self.bytes_max / 2 {
            self.keys_max = (self.keys_max * 2).min(KEYS_MAX);
        }
    }
}
