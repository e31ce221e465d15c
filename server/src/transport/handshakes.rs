//! The TLS handshakes of an RPC thread. A handshake turns an accepted socket into an encrypted
//! stream.

use super::socket::Stream;
use crate::actor::Connection;
use parking_lot::Mutex;
use socket2::Socket;
use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc};
use sternpost_tls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent handshakes on a thread. Above this limit, the oldest handshake is
/// cancelled, because its client is most likely idle.
const CONCURRENT_MAX: usize = 1024;

/// The first byte of a TLS connection. No other supported protocol begins with it.
const HANDSHAKE: u8 = 0x16;

/// Running handshakes, in the order in which they started.
#[derive(Default)]
pub struct TlsHandshakes(Mutex<BTreeMap<u64, CancellationToken>>);

/// Removes a handshake from the list when it ends, for whatever reason.
struct RunningHandshake<'a>(&'a TlsHandshakes, u64);

impl Drop for RunningHandshake<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl TlsHandshakes {
    /// Accepts a connection, with or without TLS. If the listener supports both, the client's first
    /// byte decides which is used.
    pub async fn open(
        &self,
        number: u64,
        (may_be_plain, acceptor): (bool, Arc<TlsAcceptor>),
        socket: Socket,
        remote: Option<SocketAddr>,
    ) -> Option<(Stream, Connection)> {
        if !may_be_plain {
            let open = move || Stream::new(socket);
            return self.handshake(number, &acceptor, open, remote).await;
        }
        let stream = Stream::new(socket).ok()?;
        if stream.first_byte().await.ok()? == Some(HANDSHAKE) {
            return self
                .handshake(number, &acceptor, move || Ok(stream), remote)
                .await;
        }
        let context = Connection {
            remote,
            ..Connection::default()
        };
        Some((stream, context))
    }

    async fn handshake(
        &self,
        number: u64,
        acceptor: &Arc<TlsAcceptor>,
        open: impl FnOnce() -> io::Result<Stream> + Send + 'static,
        remote: Option<SocketAddr>,
    ) -> Option<(Stream, Connection)> {
        let (cancel, _running) = self.begin(number);
        let accepted = cancel.run_until_cancelled(acceptor.accept(open, remote));
        let accepted = accepted.await.flatten()?;
        let context = Connection {
            remote,
            is_encrypted: true,
            certificate: accepted.certificate,
            ..Connection::default()
        };
        Some((Stream::Tls(Box::new(accepted.stream)), context))
    }

    fn begin(&self, number: u64) -> (CancellationToken, RunningHandshake<'_>) {
        let cancel = CancellationToken::new();
        let mut all = self.0.lock();
        all.insert(number, cancel.clone());
        if all.len() > CONCURRENT_MAX
            && let Some((_, oldest)) = all.pop_first()
        {
            oldest.cancel();
        }
        (cancel, RunningHandshake(self, number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_handshake_is_cancelled_at_the_limit() {
        let handshakes = TlsHandshakes::default();
        let mut all: Vec<_> = (0..=CONCURRENT_MAX as u64)
            .map(|number| handshakes.begin(number))
            .collect();
        let cancel = all.iter().map(|(cancel, _)| cancel.is_cancelled());
        assert_eq!(cancel.collect::<Vec<_>>()[..2], [true, false]);
        all.truncate(7);
        assert_eq!(handshakes.0.lock().len(), 6);
        drop(all);
        assert!(handshakes.0.lock().is_empty());
    }
}
