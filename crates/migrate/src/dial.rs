//! Connects the gRPC transport to the source cluster.

use futures_util::future::BoxFuture;
use std::io;
use sternpost_raft::peer::{Connection, Dial};
use sternpost_tls::TlsDialer;

/// Connects with or without TLS, as the URL says.
pub(super) struct SourceDial(pub TlsDialer);

impl Dial for SourceDial {
    fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move { Ok(Box::new(self.0.dial(url).await?) as Box<dyn Connection>) })
    }
}
