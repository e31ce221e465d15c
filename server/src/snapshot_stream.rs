//! Streams snapshots to clients.
//!
//! Each snapshot has a task. While the client receives one piece, the task creates the next one on
//! the read pool. The task ends with the stream, or when the client stops reading for several
//! minutes. This timeout matters, because a snapshot pins a view of the store, and deleted rows
//! keep their disk space until the view is dropped.

use crate::{
    actor::Actor,
    error::ApiError,
    read::{ReadClass, Reader, throttle::Throttle},
};
use bytes::Bytes;
use futures_util::{Stream, stream};
use std::{sync::Arc, time::Duration, vec};
use sternpost_config::version::CLUSTER_VERSION;
use sternpost_datadir::snapshot::{Export, Piece};
use sternpost_proto::etcdserverpb as pb;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

/// The size of the data in a message, as in etcd.
const MESSAGE_BYTES: usize = 32 << 10;
/// The maximum number of concurrent snapshots. Each needs a few MiB of memory and pins a view.
const SNAPSHOTS_MAX: usize = 8;
/// How long a client may stop reading before the snapshot is aborted.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// The next messages, or the error that ends the stream.
type Ready = Result<Vec<pb::SnapshotResponse>, Status>;

/// Creates the snapshot streams of a member and limits their number.
pub struct Snapshots {
    reader: Arc<Reader>,
    free: Arc<Semaphore>,
    /// How long a client may stop reading: [`READ_TIMEOUT`], except in tests.
    read_timeout: Duration,
}

impl Snapshots {
    /// Creates the service, with no snapshot running.
    pub fn new(reader: Arc<Reader>) -> Self {
        Self {
            reader,
            free: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            read_timeout: READ_TIMEOUT,
        }
    }

    /// Starts a snapshot of this member's newest state.
    pub fn start(
        &self,
        actor: &Actor,
    ) -> Result<impl Stream<Item = Result<pb::SnapshotResponse, Status>> + Send + use<>, ApiError>
    {
        let permit = self.free.clone().try_acquire_owned();
        let permit = permit.map_err(|_| ApiError::RequestTooManyRequests)?;
        let (sender, receiver) = mpsc::channel(1);
        let sending = SnapshotTask {
            reader: self.reader.clone(),
            by: actor.to_string(),
            read_timeout: self.read_timeout,
            sender,
            _permit: permit,
        };
        let receiving = SnapshotReceiver {
            receiver,
            ready: Vec::new().into_iter(),
            is_done: false,
            _task: AbortOnDropHandle::new(tokio::spawn(sending.run())),
        };
        Ok(stream::unfold(receiving, |mut receiving| async move {
            let next = receiving.next().await?;
            Some((next, receiving))
        }))
    }
}

/// The receiving side, which is polled by the client's stream.
struct SnapshotReceiver {
    receiver: mpsc::Receiver<Ready>,
    ready: vec::IntoIter<pb::SnapshotResponse>,
    /// Whether the stream has ended, either with the snapshot's final SHA-256 digest or with an
    /// error.
    is_done: bool,
    _task: AbortOnDropHandle<()>,
}

impl SnapshotReceiver {
    async fn next(&mut self) -> Option<Result<pb::SnapshotResponse, Status>> {
        loop {
            if let Some(message) = self.ready.next() {
                self.is_done = message.remaining_bytes == 0 && message.blob.len() == DIGEST_BYTES;
                return Some(Ok(message));
            }
            if self.is_done {
                return None;
            }
            match self.receiver.recv().await {
                Some(Ok(messages)) => self.ready = messages.into_iter(),
                ended => {
                    self.is_done = true;
                    let aborted = || Status::aborted("snapshot aborted: client stopped reading");
                    return Some(Err(ended.and_then(Result::err).unwrap_or_else(aborted)));
                }
            }
        }
    }
}

/// The length of the digest. The last message contains only the digest. All other messages are
/// longer, because the snapshot file consists of whole pages.
const DIGEST_BYTES: usize = 32;

/// The sending side: a task that creates the snapshot piece by piece.
struct SnapshotTask {
    reader: Arc<Reader>,
    by: String,
    read_timeout: Duration,
    sender: mpsc::Sender<Ready>,
    _permit: OwnedSemaphorePermit,
}

impl SnapshotTask {
    async fn run(self) {
        let begun = Instant::now();
        let bytes = match self.send_all().await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => {
                let after = begun.elapsed();
                return tracing::warn!(
                    by = self.by,
                    ?after,
                    "snapshot aborted: client stopped reading"
                );
            }
            Err(error) => {
                tracing::error!(
                    by = self.by,
                    error = error.text(),
                    "snapshot could not be created"
                );
                // The client may have disconnected already.
                return drop(self.sender.send(Err(error.into())).await);
            }
        };
        let took = begun.elapsed();
        let metrics = &self.reader.member.metrics.disk;
        metrics.backend_snapshot.observe(took.as_secs_f64());
        tracing::info!(
            by = self.by,
            bytes,
            ?took,
            "successfully sent database snapshot to client"
        );
    }

    /// Returns the length of the file, or `None` if the client has stopped reading.
    async fn send_all(&self) -> Result<Option<u64>, ApiError> {
        let mut export = Export::for_client(self.reader.member.node.reads().view())?;
        let mut sent = 0;
        loop {
            let (same, piece) = next_piece(&self.reader, export).await?;
            export = same;
            let (data, is_last) = match piece {
                Piece::Nothing => continue,
                Piece::Data(data) => (data, false),
                Piece::Digest(digest) => (digest, true),
            };
            if sent == 0 {
                let bytes = export.bytes();
                tracing::info!(by = self.by, bytes, "sending database snapshot to client");
            }
            let messages = if is_last {
                vec![message(&export, data, 0)]
            } else {
                split_into_messages(&export, data, &mut sent)
            };
            match timeout(self.read_timeout, self.sender.send(Ok(messages))).await {
                Ok(Ok(())) if is_last => return Ok(Some(sent)),
                Ok(Ok(())) => {}
                _ => return Ok(None),
            }
        }
    }
}

/// Creates the next piece of a snapshot on the read pool, so that it doesn't delay other requests.
pub async fn next_piece(
    reader: &Arc<Reader>,
    mut export: Export,
) -> Result<(Export, Piece), ApiError> {
    let own = reader.clone();
    let next = move || -> Result<_, ApiError> {
        let mut throttle = Throttle::new(&own);
        // The export's first pass over the data sends nothing, so it keeps only one core busy. That
        // pass is therefore throttled only if the read pool is saturated.
        let pause = match export.bytes() {
            0 => Throttle::pause_if_saturated,
            _ => Throttle::pause_briefly,
        };
        let piece = export.next(&mut || pause(&mut throttle))?;
        Ok((export, piece))
    };
    reader.pool.run(ReadClass::Snapshots, next).await?
}

fn message(export: &Export, blob: Bytes, remaining_bytes: u64) -> pb::SnapshotResponse {
    pb::SnapshotResponse {
        header: None,
        remaining_bytes,
        blob,
        version: export.etcd_version().unwrap_or(CLUSTER_VERSION).to_owned(),
    }
}

/// Splits data into messages. `sent` counts the bytes sent so far.
fn split_into_messages(
    export: &Export,
    mut data: Bytes,
    sent: &mut u64,
) -> Vec<pb::SnapshotResponse> {
    let mut messages = Vec::with_capacity(data.len().div_ceil(MESSAGE_BYTES));
    while !data.is_empty() {
        let blob = data.split_to(data.len().min(MESSAGE_BYTES));
        *sent += blob.len() as u64;
        messages.push(message(export, blob, export.bytes().saturating_sub(*sent)));
    }
    messages
}

#[cfg(test)]
mod tests;
