//! Judges a connection by its progress.
//!
//! A late answer says nothing, because its request may wait behind much data on a narrow link. The
//! kernel's acknowledgements say nothing either, because they may come from a proxy. So each
//! connection has a call in which this member sends a *beat* every second. The other member sends a
//! *receipt* for each beat, and also while other data arrives ahead of it. A connection is closed if
//! the receipts stop, or if a beat or a receipt is missing: then a proxy has lost bytes.
//!
//! A receipt may also ask this member for a [callback](Dial::called_back).

use super::http2::Http2;
use crate::{
    peer::{client::dial::Dial, wire::caller::Caller},
    types::Timing,
};
use futures_util::{TryFutureExt as _, TryStreamExt as _};
use std::{net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use sternpost_proto::internal::{Beat, duties_client::DutiesClient};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

/// The time between two beats.
const BEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Watches one connection.
pub(super) struct Watcher {
    pub(super) caller: Caller,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) timing: Timing,
    /// The address that this member has dialled, if any.
    pub(super) address: Option<SocketAddr>,
}

impl Watcher {
    /// Runs until the connection is closed.
    pub(super) async fn run(self, connection: Http2) {
        while !connection.is_closed() {
            match self.follow(connection.clone()).await {
                Ok(why) => {
                    let member = format!("{:x}", self.caller.to);
                    tracing::warn!(member, "replacing a connection to a peer: {why}");
                    return connection.close();
                }
                // A proxy may limit the duration of calls.
                Err(_) => sleep(BEAT_INTERVAL).await,
            }
        }
    }

    /// Makes one call. Returns what is wrong with the connection, or fails if only the call ends.
    async fn follow(&self, connection: Http2) -> Result<&'static str, Status> {
        const LOST_BYTES: &str = "it has lost data on the way";
        let (beats, queued) = mpsc::channel(1);
        let mut request = Request::new(ReceiverStream::new(queued));
        self.caller.write(request.metadata_mut());
        let service = tower::service_fn(move |it| connection.clone().send(it));
        let mut client = DutiesClient::new(service);
        // The call's own headers can be lost too, so waiting for them counts as silence.
        let opened = client.receipts(request).map_ok(Response::into_inner);
        let mut receipts = pin!(opened.try_flatten_stream());
        // Silence is counted in ticks, so that a freeze of this member isn't blamed on the other.
        let mut ticks = interval(BEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut sent, mut received, mut silence) = (0, 0, Duration::ZERO);
        while silence <= self.timing.member_lost() {
            let receipt = tokio::select! {
                biased;
                receipt = receipts.try_next() => receipt,
                _ = ticks.tick() => {
                    silence += BEAT_INTERVAL;
                    sent += u64::from(beats.try_send(Beat { number: sent }).is_ok());
                    continue;
                }
            };
            let receipt = match receipt {
                Ok(Some(receipt)) if receipt.number == received => receipt,
                Ok(Some(_)) => return Ok(LOST_BYTES),
                Err(status) if status.code() == Code::DataLoss => return Ok(LOST_BYTES),
                Ok(None) => return Err(Status::cancelled("the receipts have ended")),
                Err(status) => return Err(status),
            };
            received += 1;
            match (receipt.callback, self.address) {
                (None, _) => silence = Duration::ZERO,
                (Some(token), Some(address)) => self.dial.call_back(address, token),
                (Some(_), None) => {}
            }
        }
        Ok("it makes no progress")
    }
}
