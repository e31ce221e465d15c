//! Receives a snapshot from an etcd leader: saves its database to a file, and converts that.

use super::Inbox;
use crate::codec::frame::Decoder;
use anyhow::{Context as _, anyhow};
use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use futures_util::StreamExt as _;
use std::{io, path::Path, time::Duration};
use sternpost_datadir::takeover::build_received;
use sternpost_proto::{
    etcdlog::{Message, MessageType},
    internal as pb,
};
use tokio::{fs::File, io::AsyncWriteExt as _, time::timeout};

/// How long the sender may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Returns once the snapshot is installed. The sender keeps the log after it until then.
pub(super) async fn import(inbox: Inbox, body: Body) -> anyhow::Result<()> {
    let (mut chunks, mut decoder) = (body.into_data_stream(), Decoder::default());
    let message = loop {
        decoder.push(
            &next(&mut chunks)
                .await?
                .context("the request has no message")?,
        );
        if let Some(message) = decoder.next()? {
            break message;
        }
    };
    inbox.admit(&message)?;
    let is_snapshot = message.r#type() == MessageType::MsgSnap;
    let snapshot = message
        .snapshot
        .filter(|_| is_snapshot)
        .context("the message is not a snapshot")?;
    let index = snapshot.metadata.as_ref().map_or(0, |it| it.index);
    let spool = inbox.local.spool.clone().try_lock_owned();
    let spool = spool.map_err(|_| anyhow!("another snapshot is being received"))?;
    tracing::info!(
        from = format!("{:x}", message.from),
        index,
        "receiving a snapshot from etcd"
    );
    let vote = pb::Vote {
        term: message.term,
        node_id: message.from,
        committed: true,
    };
    let installing = async {
        save(&spool, decoder.rest(), chunks).await?;
        let (database, caller) = (spool.clone(), inbox.link.remote());
        let build = move |dir: &Path| {
            build_received(&snapshot, &database, dir).map_err(|error| error.to_string())
        };
        let imported = inbox.local.node.endpoint().import(&caller, vote, build);
        imported.await.map_err(anyhow::Error::from)
    };
    let installed = installing.await;
    let _ = tokio::fs::remove_file(&*spool).await;
    let own = installed?;
    let response = Message {
        r#type: MessageType::MsgAppResp.into(),
        term: own.term.max(vote.term),
        index: if own.term > vote.term { 0 } else { index },
        ..Message::default()
    };
    // If the response is lost, the leader asks again.
    let _ = inbox.link.send(response);
    Ok(())
}

async fn next(chunks: &mut BodyDataStream) -> anyhow::Result<Option<Bytes>> {
    let chunk = timeout(SILENCE_MAX, chunks.next()).await;
    let chunk = chunk.map_err(|_| anyhow!("the sender has sent nothing for too long"))?;
    chunk.transpose().map_err(anyhow::Error::from)
}

async fn save(path: &Path, first: Bytes, mut chunks: BodyDataStream) -> anyhow::Result<()> {
    let failed = |error: io::Error| anyhow!("{}: {error}", path.display());
    let mut file = File::create(path).await.map_err(failed)?;
    let mut chunk = Some(first);
    while let Some(bytes) = chunk {
        file.write_all(&bytes).await.map_err(failed)?;
        chunk = next(&mut chunks).await?;
    }
    file.flush().await.map_err(failed)
}
