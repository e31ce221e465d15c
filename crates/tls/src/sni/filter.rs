//! Buffers a client's first TLS records, so that an invalid server name in them can be masked
//! (hidden from rustls, which would reject it). The module `hello` does the masking.

use super::hello::{HANDSHAKE, RECORD_HEADER_BYTES, mask};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, ReadBuf};

/// Maximum length of an unencrypted record.
const RECORD_MAX_BYTES: usize = 1 << 14;
/// The size of each read. Nearly every `ClientHello` fits into one read.
const READ_BYTES: usize = 2048;
/// The `ChangeCipherSpec` record type. It carries no handshake message, and a client may send it
/// before its second `ClientHello`.
const CHANGE_CIPHER_SPEC: u8 = 20;

/// A filter between a socket and rustls, used until no further `ClientHello` can arrive.
#[derive(Default)]
pub struct ClientHelloFilter {
    buffered: Vec<u8>,
    /// The number of bytes at the start of `buffered` that rustls may read.
    ready: usize,
    is_masked: bool,
    is_finished: bool,
}

impl ClientHelloFilter {
    /// Whether a server name was masked.
    pub fn is_masked(&self) -> bool {
        self.is_masked
    }

    /// Whether the filter has finished and passed on all buffered bytes. From then on, rustls can
    /// read from the socket directly.
    pub fn is_done(&self) -> bool {
        self.is_finished && self.buffered.is_empty()
    }

    /// Reads from the socket, and passes on only bytes that have been inspected.
    pub fn poll_read<S: AsyncRead + Unpin>(
        &mut self,
        socket: &mut S,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ready == 0 && !self.is_finished {
            let mut bytes = [0; READ_BYTES];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut *socket).poll_read(cx, &mut read))?;
            self.buffered.extend_from_slice(read.filled());
            if read.filled().is_empty() {
                self.end();
            }
            self.scan_records();
        }
        let length = self.ready.min(buffer.remaining());
        buffer.put_slice(&self.buffered[..length]);
        self.buffered.drain(..length);
        self.ready -= length;
        Poll::Ready(Ok(()))
    }

    /// Passes all further bytes unchanged.
    fn end(&mut self) {
        self.is_finished = true;
        self.ready = self.buffered.len();
    }

    /// Masks the server name in each complete record, until no further `ClientHello` can arrive.
    fn scan_records(&mut self) {
        while !self.is_finished {
            let record = &mut self.buffered[self.ready..];
            let Some(&[kind, _, _, high, low]) = record.first_chunk::<RECORD_HEADER_BYTES>() else {
                return;
            };
            let length = usize::from(u16::from_be_bytes([high, low]));
            let is_known = kind == HANDSHAKE || kind == CHANGE_CIPHER_SPEC && self.is_masked;
            if !is_known || length > RECORD_MAX_BYTES {
                return self.end();
            }
            let Some(record) = record.get_mut(..RECORD_HEADER_BYTES + length) else {
                return;
            };
            let is_masked = mask(record);
            self.is_masked |= is_masked;
            self.ready += RECORD_HEADER_BYTES + length;
            // The server may request a second `ClientHello`, which has the same server name.
            if kind == HANDSHAKE && !is_masked {
                return self.end();
            }
        }
    }
}
