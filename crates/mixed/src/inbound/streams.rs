//! The connections that this member opens for raft messages: the stream on which it receives them,
//! and the requests that carry its own while the other member has no stream open.

use super::Inbox;
use crate::{
    codec::frame::Decoder,
    link::{http, outbox::Lane},
};
use ::http::{Method, StatusCode};
use axum::body::Body;
use futures_util::StreamExt as _;
use std::{pin::pin, time::Duration};
use tokio::time::{sleep, timeout};

/// etcd sends a keepalive three times in this time.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The pause before a stream is opened again, as in etcd.
const REDIAL_INTERVAL: Duration = Duration::from_millis(100);

/// Keeps both kinds of connection to one member, whenever it runs etcd. Never returns.
pub(crate) async fn exchange(inbox: &Inbox) {
    tokio::join!(receive(inbox), post(inbox));
}

async fn receive(inbox: &Inbox) {
    let (link, mut last) = (&inbox.link, String::new());
    let mut status = link.status.subscribe();
    loop {
        let is_up = status.wait_for(|it| it.is_active && it.kind == crate::link::probe::Kind::Etcd);
        let _ = is_up.await.map(drop);
        let Err(error) = read(inbox).await;
        if error != last {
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

async fn read(inbox: &Inbox) -> Result<std::convert::Infallible, String> {
    let link = &inbox.link;
    let path = format!("/raft/stream/message/{:x}", link.caller.from);
    let opening = link
        .http
        .open(link.http.request(Method::GET, &path), Body::empty());
    let silent = |_| "no answer in time".to_owned();
    let response = timeout(SILENCE_MAX, opening).await.map_err(silent)??;
    if response.status() != StatusCode::OK {
        let answer = timeout(SILENCE_MAX, http::read(response))
            .await
            .map_err(silent)??;
        note_removal(inbox, &answer);
        return Err(answer.describe());
    }
    let (mut chunks, mut decoder) = (response.into_body().into_data_stream(), Decoder::default());
    loop {
        let chunk = timeout(SILENCE_MAX, chunks.next()).await.map_err(silent)?;
        decoder.push(
            &chunk
                .ok_or("the stream has ended")?
                .map_err(|it| it.to_string())?,
        );
        while let Some(message) = decoder.next()? {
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
