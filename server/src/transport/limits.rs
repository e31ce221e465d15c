//! Limits of a connection, from the flags.

use std::time::Duration;
use sternpost_config::Config;

/// Size limit for the headers of a request; real headers are far smaller. A client can occupy this
/// much memory with unfinished headers.
pub const HEADERS_MAX_BYTES: u32 = 64 << 10;

/// Limits of a connection.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Maximum number of concurrent HTTP/2 streams.
    pub streams_max: u32,
    /// The largest payload of a frame that the other side may send.
    pub frame_bytes_max: u32,
    /// Interval of HTTP/2 pings; `None` disables them.
    pub keepalive_interval: Option<Duration>,
    /// Time limit for the response to a ping.
    pub keepalive_timeout: Duration,
    /// The memory of all connections together.
    pub pool_bytes: u64,
}

impl Limits {
    /// Reads the flags. A stream limit of 0 means unlimited. A ping interval or timeout of 0
    /// disables pings.
    pub fn new(config: &Config) -> Self {
        Self {
            streams_max: match config.max_concurrent_streams {
                0 => u32::MAX,
                streams => streams,
            },
            frame_bytes_max: super::frame::PAYLOAD_MAX_BYTES as u32,
            keepalive_interval: Some(config.grpc_keepalive_interval)
                .filter(|interval| !interval.is_zero() && !config.grpc_keepalive_timeout.is_zero()),
            keepalive_timeout: config.grpc_keepalive_timeout,
            pool_bytes: config.memory().pool,
        }
    }
}
