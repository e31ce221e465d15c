//! The connections that this member opens for raft messages: the streams on which it receives
//! them, and the requests that carry its own while the other member has no stream open.

use super::Inbox;
use crate::{
    codec::{appends::Appends, frame::Decoder},
    link::{http, outbox::Lane, probe::Kind},
};
use ::http::{Method, StatusCode};
use anyhow::{Context as _, anyhow, bail};
use axum::body::Body;
use futures_util::StreamExt as _;
use std::{pin::pin, time::Duration};
use tokio::time::{sleep, timeout};

/// etcd sends a keepalive three times in this time.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The pause before a stream is opened again, as in etcd.
const REDIAL_INTERVAL: Duration = Duration::from_millis(100);

/// Keeps the connections to one member, whenever it runs etcd. Never returns.
///
/// etcd could send everything on one stream. But it would keep the stream for entries to the etcd
/// that this member has replaced, fail to write there, and count this member as inactive for good.
pub(crate) async fn exchange(inbox: &Inbox) {
    tokio::join!(
        receive(inbox, Lane::Entries),
        receive(inbox, Lane::Messages),
        post(inbox)
    );
}

async fn receive(inbox: &Inbox, lane: Lane) {
    let (link, mut last) = (&inbox.link, String::new());
    let mut status = link.status.subscribe();
    loop {
        let is_up = status.wait_for(|it| it.is_active && it.kind == Kind::Etcd);
        let _ = is_up.await.map(drop);
        let Err(error) = read(inbox, lane).await;
        let error = error.to_string();
        if error != last && lane == Lane::Messages {
            tracing::info!(
                member = format!("{:x}", link.id()),
                error,
                "no stream from etcd member"
            );
            last = error;
        }
        link.recheck.notify_one();
        sleep(REDIAL_INTERVAL).await;
    }
}

async fn read(inbox: &Inbox, lane: Lane) -> anyhow::Result<std::convert::Infallible> {
    let link = &inbox.link;
    let mut appends = (lane == Lane::Entries).then(Appends::default);
    let name = appends.as_ref().map_or("message", |_| "msgapp");
    let path = format!("/raft/stream/{name}/{:x}", link.caller.from);
    let opening = link
        .http
        .open(link.http.request(Method::GET, &path), Body::empty());
    let silent = |_| anyhow!("no answer in time");
    let response = timeout(SILENCE_MAX, opening).await.map_err(silent)??;
    if response.status() != StatusCode::OK {
        let answer = timeout(SILENCE_MAX, http::read(response))
            .await
            .map_err(silent)??;
        note_removal(inbox, &answer);
        bail!(answer.describe());
    }
    let (mut chunks, mut decoder) = (response.into_body().into_data_stream(), Decoder::default());
    loop {
        let chunk = timeout(SILENCE_MAX, chunks.next()).await.map_err(silent)?;
        decoder.push(&chunk.context("the stream has ended")??);
        let mut next = || match &mut appends {
            Some(appends) => appends.next(&mut decoder),
            None => decoder.next(),
        };
        while let Some(message) = next()? {
            // Keepalives have no sender.
            if message.from != 0 {
                inbox.deliver(message).await?;
            }
        }
    }
}

async fn post(inbox: &Inbox) {
    let link = &inbox.link;
    let mut messages = pin!(link.outbox.attach(Lane::Posts));
    while let Some(message) = messages.next().await {
        let posted = link
            .http
            .call(link.http.request(Method::POST, "/raft"), message);
        // Raft copes with lost messages.
        if let Ok(Ok(answer)) = timeout(SILENCE_MAX, posted).await {
            note_removal(inbox, &answer);
        }
    }
}

/// etcd also refuses a message for another member with 403, so the text decides.
fn note_removal(inbox: &Inbox, answer: &http::Answer) {
    let is_refusal = [StatusCode::GONE, StatusCode::FORBIDDEN].contains(&answer.status);
    if is_refusal && answer.describe().contains("removed member") {
        inbox.local.removed.cancel();
    }
}
