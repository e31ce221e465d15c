//! Pings silent clients: `--grpc-keepalive-interval` and `--grpc-keepalive-timeout`.

use crate::transport::limits::Limits;
use h2::{Ping, PingPong};
use std::{future::pending, time::Duration};
use tokio::time::{sleep, timeout};

/// Returns when the client has not answered a ping in time. `silence` returns how long ago the
/// client last sent anything.
pub async fn until_unresponsive(
    mut pings: PingPong,
    limits: Limits,
    silence: impl Fn() -> Duration,
) {
    let Some(interval) = limits.keepalive_interval else {
        return pending().await;
    };
    loop {
        let remaining = interval.saturating_sub(silence());
        if !remaining.is_zero() {
            sleep(remaining).await;
            continue;
        }
        let answer = timeout(limits.keepalive_timeout, pings.ping(Ping::opaque())).await;
        if !matches!(answer, Ok(Ok(_))) {
            return;
        }
    }
}
