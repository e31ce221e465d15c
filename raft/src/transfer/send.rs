//! The sender: offers a snapshot of this member's state to another member, and waits until it is
//! installed there.

use super::upload::Upload;
use crate::{state::OwnState, types::DATA_SILENCE};
use futures_util::{Stream, StreamExt as _, stream::BoxStream};
use std::{
    fmt,
    future::Future,
    io::{self, ErrorKind},
    time::Duration,
};
use sternpost_proto::internal::{self as pb, SnapshotUpload, snapshot_progress::Step};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};

/// The maximum number of file chunks queued between the thread that reads them and the network.
const QUEUED_CHUNKS_MAX: usize = 4;

/// The pause after a failed transfer. The pause is needed because each attempt costs a flush and a
/// checkpoint of the store.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Why a snapshot was not installed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The transfer failed. The next transfer resumes where this one stopped.
    #[error("{0}")]
    Failed(String),
    /// Heavy write load has forced a purge of the log entries that follow the snapshot, or the store
    /// has replaced one of its files. The next transfer sends only the files that have changed, and
    /// should start at once.
    #[error("{0}")]
    Outdated(String),
}

impl From<String> for SendError {
    fn from(text: String) -> Self {
        Self::Failed(text)
    }
}

/// Sends the snapshot over the streaming RPC that `exchange` opens. Returns the receiver's vote
/// once the receiver has installed the snapshot or does not need it.
pub(crate) async fn send<F, S, E>(
    own: OwnState,
    vote: pb::Vote,
    exchange: impl FnOnce(BoxStream<'static, SnapshotUpload>) -> F,
) -> Result<pb::Vote, SendError>
where
    F: Future<Output = Result<S, E>>,
    S: Stream<Item = Result<pb::SnapshotProgress, E>> + Unpin,
    E: fmt::Display,
{
    let (uploads, mut pieces) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let outgoing = futures_util::stream::poll_fn(move |context| pieces.poll_recv(context));
    let call = tokio::time::timeout(DATA_SILENCE, exchange(outgoing.boxed())).await;
    let call = call.map_err(|_| "no answer in time".to_owned())?;
    let mut steps = call.map_err(|error| error.to_string())?;
    // The store is copied only after the receiver has answered the call.
    let (have, having) = oneshot::channel();
    let upload = Upload {
        snapshots: own.snapshots.clone(),
        vote,
        uploads,
        have: having,
        pin: own.pin.clone(),
    };
    // The thread exits once the receiver stops accepting chunks.
    let mut upload = tokio::task::spawn_blocking(move || upload.run());
    let outcome = tokio::select! {
        biased;
        failure = failed(&mut upload) => Err(failure),
        outcome = follow(&mut steps, have) => outcome.map_err(SendError::from),
    };
    let space = own.snapshots.space.clone();
    // This ends the upload, after which the log entries that follow the snapshot can be purged.
    drop((own, steps));
    if let Err(SendError::Failed(_)) = outcome {
        space.snapshot_failed();
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    outcome
}

/// Waits for a transfer that the channel makes itself. `own` keeps the log meanwhile.
pub(crate) async fn export<E: fmt::Display>(
    own: OwnState,
    exported: impl Future<Output = Result<pb::Vote, E>>,
) -> Result<pb::Vote, SendError> {
    let outcome = exported.await.map_err(|error| error.to_string().into());
    drop(own);
    if outcome.is_err() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    outcome
}

/// Waits until the upload fails, and returns the reason. Never returns if the upload succeeds.
async fn failed(upload: &mut JoinHandle<io::Result<()>>) -> SendError {
    match upload.await {
        Ok(Ok(())) => std::future::pending().await,
        // The receiver has ended the transfer. Wait for the receiver to report the reason.
        Ok(Err(error)) if error.kind() == ErrorKind::BrokenPipe => std::future::pending().await,
        Ok(Err(error)) if error.kind() == ErrorKind::Interrupted => {
            SendError::Outdated(error.to_string())
        }
        Ok(Err(error)) => error.to_string().into(),
        Err(error) => error.to_string().into(),
    }
}

async fn follow<S, E>(
    steps: &mut S,
    have: oneshot::Sender<Vec<pb::SnapshotPart>>,
) -> Result<pb::Vote, String>
where
    S: Stream<Item = Result<pb::SnapshotProgress, E>> + Unpin,
    E: fmt::Display,
{
    let mut have = Some(have);
    loop {
        // The receiver reports its progress while it works.
        let step = tokio::time::timeout(DATA_SILENCE, steps.next()).await;
        let step = match step {
            Ok(Some(step)) => step.map_err(|error| error.to_string())?,
            Ok(None) => return Err("the receiver has ended the transfer".into()),
            Err(_) => return Err("the receiver has sent nothing for too long".into()),
        };
        match step.step {
            Some(Step::Have(parts)) => {
                let have = have.take().ok_or("the receiver has answered twice")?;
                // Sending fails only if the upload has ended, and then the upload reports the
                // reason.
                let _ = have.send(parts.parts);
            }
            Some(Step::Done(done)) => {
                return done.vote.ok_or_else(|| "the response has no vote".into());
            }
            Some(Step::Working(_)) | None => {}
        }
    }
}
