//! Sends a snapshot to an etcd member: one request with the raft message and a bbolt file.

use super::replicate::Pending;
use crate::{
    codec::{frame, members},
    link::Link,
};
use anyhow::anyhow;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Method, StatusCode};
use std::{sync::Arc, time::Duration};
use sternpost_datadir::snapshot::{Export, Piece};
use sternpost_proto::{
    etcdlog::{Message, MessageType},
    internal::{self as pb, append_response::Outcome},
};
use sternpost_raft::peer::PeerError;
use sternpost_storage::{Fault, ReadView};
use tokio::{sync::mpsc, time::timeout};

/// The number of pieces between the thread that writes the file and the network.
const PIECES_MAX: usize = 4;
/// A transfer is given up if the member answers no probe for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long the member may take to acknowledge a snapshot that it has received.
const ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(60);

/// Sends `view`, and returns the member's vote.
pub(super) async fn export(
    link: &Link,
    vote: pb::Vote,
    view: Arc<ReadView>,
) -> Result<pb::Vote, PeerError> {
    // etcd ignores a snapshot that doesn't list it.
    if !link.status.borrow().is_active || !view.members().iter().any(|(id, _)| id.0 == link.id()) {
        return Err(PeerError::Unreachable("the member has not started".into()));
    }
    let applied = view.applied().unwrap_or_default();
    let message = Message {
        r#type: MessageType::MsgSnap.into(),
        from: link.caller.from,
        to: link.id(),
        term: vote.term,
        snapshot: Some(members::snapshot_of(&view)),
        ..Message::default()
    };
    tokio::select! {
        posted = post(link, &message, view) => posted.map_err(|why| PeerError::Broken(why.to_string()))?,
        () = silence(link) => return Err(PeerError::TimedOut),
    }
    link.exported.notify_one();
    let check = pb::AppendRequest {
        vote: Some(vote),
        previous: Some(pb::LogId {
            term: applied.term,
            index: applied.index,
        }),
        ..pb::AppendRequest::default()
    };
    // Rejections from before the snapshot are outdated.
    link.acks.send_modify(|acks| acks.rejected.clear());
    let (mut sent, mut acks) = (Pending::send(link, &check)?, link.acks.subscribe());
    let answer = timeout(ACKNOWLEDGED_WITHIN, sent.answer(link, &mut acks)).await;
    Ok(match answer.map_err(|_| PeerError::TimedOut)??.outcome {
        Some(Outcome::HigherVote(theirs)) => theirs,
        _ => vote,
    })
}

async fn post(link: &Link, message: &Message, view: Arc<ReadView>) -> anyhow::Result<()> {
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    tokio::task::spawn_blocking(move || {
        // An error aborts the request, so that etcd doesn't take a part for the whole.
        if let Err(fault) = write(view, &sender) {
            let _ = sender.blocking_send(Err(fault));
        }
    });
    // etcd ends a request after five silent seconds, and the first piece takes a pass over all rows.
    let first = pieces.recv().await;
    let head = [Some(Ok(frame::encode(&[], message))), first];
    let rest = stream::poll_fn(move |context| pieces.poll_recv(context));
    let body = Body::from_stream(stream::iter(head.into_iter().flatten()).chain(rest));
    let request = link.http.request(Method::POST, "/raft/snapshot");
    let answer = link.http.call(request, body).await?;
    match answer.status {
        StatusCode::NO_CONTENT => Ok(()),
        _ => Err(anyhow!(answer.describe())),
    }
}

fn write(view: Arc<ReadView>, pieces: &mpsc::Sender<Result<Bytes, Fault>>) -> Result<(), Fault> {
    let mut export = Export::for_etcd_member(view)?;
    while !pieces.is_closed() {
        match export.next(&mut || {})? {
            Piece::Nothing => {}
            Piece::Data(bytes) => drop(pieces.blocking_send(Ok(bytes))),
            Piece::Digest(_) => break,
        }
    }
    Ok(())
}

/// Waits until the member has been inactive for [`SILENCE_MAX`].
async fn silence(link: &Link) {
    let mut status = link.status.subscribe();
    loop {
        let _ = status.wait_for(|status| !status.is_active).await.map(drop);
        let back = status.wait_for(|status| status.is_active);
        if timeout(SILENCE_MAX, back).await.is_err() {
            return;
        }
    }
}
