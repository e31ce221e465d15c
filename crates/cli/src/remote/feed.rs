//! Reads the changes of a range through a watch, up to a given revision.

use super::{cause, endpoint::Endpoint, keys::KeyError, methods::RESPONSE_BYTES_MAX};
use futures_util::{StreamExt as _, stream};
use std::time::Duration;
use sternpost_process::text::escape;
use sternpost_proto::{
    etcdserverpb::{self as pb, watch_client::WatchClient, watch_request::RequestUnion},
    mvccpb::Event,
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tonic::{Request, Streaming};

/// A server ignores a progress request while the watch is behind, so it is repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// An open watch.
pub struct Feed {
    requests: mpsc::Sender<RequestUnion>,
    responses: Streaming<pb::WatchResponse>,
    /// All events up to this revision have been read.
    reached: i64,
    silence_max: Duration,
}

impl Endpoint<'_> {
    /// Opens a watch. It must have a start revision.
    pub async fn feed(&self, watch: pb::WatchCreateRequest) -> Result<Feed, KeyError> {
        let (reached, silence_max) = (watch.start_revision - 1, self.cluster.command_timeout);
        let first = RequestUnion::CreateRequest(pb::WatchCreateRequest {
            fragment: true,
            ..watch
        });
        let open = async |channel, request: Request<RequestUnion>| {
            let (requests, mut later) = mpsc::channel(1);
            let later = stream::poll_fn(move |context| later.poll_recv(context));
            let request = request.map(|first| {
                stream::iter([first])
                    .chain(later)
                    .map(|it| pb::WatchRequest {
                        request_union: Some(it),
                    })
            });
            let client = WatchClient::new(channel);
            let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
            let response = client.watch(request).await?;
            Ok(response.map(|responses| Feed {
                requests,
                responses,
                reached,
                silence_max,
            }))
        };
        Ok(self.call(silence_max, first, open).await?)
    }

    /// Refuses an etcd that reports progress before it has sent the events, because a history
    /// would end early.
    pub async fn check_progress_is_exact(&self) -> anyhow::Result<()> {
        let page = self.page("/version").await.unwrap_or_default();
        let page: serde_json::Value = serde_json::from_str(&page).unwrap_or_default();
        let version = page["etcdserver"].as_str().unwrap_or_default();
        let numbers: Vec<u32> = version.split('.').map_while(|it| it.parse().ok()).collect();
        anyhow::ensure!(
            !matches!(numbers[..], [3, ..4, _] | [3, 4, ..31] | [3, 5, ..13]),
            "etcd {} can't tell where its history ends: upgrade to 3.4.31, 3.5.13 or later",
            escape(version.as_bytes())
        );
        Ok(())
    }
}

impl Feed {
    /// Visits all events up to the revision `last`, and possibly later ones.
    pub async fn read_to(
        &mut self,
        last: i64,
        mut visit: impl FnMut(Event) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.reached < last {
            self.ask_for_progress();
        }
        while self.reached < last {
            let response = self.next().await?;
            let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            let complete = match response.events.last() {
                _ if response.created || response.fragment => 0,
                Some(event) => revision_of(event),
                None => response.header.map_or(0, |it| it.revision),
            };
            self.reached = self.reached.max(complete);
            response.events.into_iter().try_for_each(&mut visit)?;
        }
        Ok(())
    }

    fn ask_for_progress(&self) {
        // If the channel is full, a request is waiting already. If it is closed, `next` fails.
        let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let _ = self.requests.try_send(request);
    }

    async fn next(&mut self) -> Result<pb::WatchResponse, KeyError> {
        let until = Instant::now() + self.silence_max;
        let why = loop {
            match timeout(PROGRESS_INTERVAL, self.responses.message()).await {
                Ok(Ok(Some(it))) if it.compact_revision > 0 => {
                    return Err(KeyError::Compacted(Some(it.compact_revision)));
                }
                Ok(Ok(Some(it))) if it.canceled => break escape(it.cancel_reason.as_bytes()),
                Ok(Ok(Some(it))) => return Ok(it),
                Ok(Ok(None)) => break "the server has closed it".to_owned(),
                Ok(Err(status)) => break cause::innermost(&status),
                Err(_) if Instant::now() < until => self.ask_for_progress(),
                Err(_) => break "no answer within --command-timeout".to_owned(),
            }
        };
        Err(KeyError::Failed(format!(
            "the watch has ended ({why}): run the command again"
        )))
    }
}
