//! Fuzz target for the frames of HTTP/2 clients.

use super::{
    filter::{FrameFilter, PREFACE},
    probe::PROBE,
};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, Waker},
};
use tokio::io::{AsyncRead, ReadBuf};

/// A socket that returns a fixed number of bytes per read.
struct Pieces<'a>(&'a [u8], usize);

impl AsyncRead for Pieces<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let length = self.1.min(self.0.len()).min(buffer.remaining());
        let (piece, rest) = self.0.split_at(length);
        buffer.put_slice(piece);
        self.0 = rest;
        Poll::Ready(Ok(()))
    }
}

/// The bytes that h2 reads if a client sends `sent` in pieces of `at_a_time` bytes.
pub fn passed(sent: &[u8], at_a_time: usize) -> Vec<u8> {
    // The runtime never runs, so a held probe stays held.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().build().expect("a runtime starts");
    let _entered = runtime.enter();
    let mut socket = FrameFilter::new(Pieces(sent, at_a_time));
    let mut cx = Context::from_waker(Waker::noop());
    let (mut read, mut piece) = (Vec::new(), [0; 4096]);
    loop {
        let mut buffer = ReadBuf::new(&mut piece);
        let mut poll = || Pin::new(&mut socket).poll_read(&mut cx, &mut buffer);
        // The filter pauses after many frames.
        let polled = (0..=sent.len()).map(|_| poll()).find(Poll::is_ready);
        assert!(matches!(polled, Some(Poll::Ready(Ok(())))));
        if buffer.filled().is_empty() {
            return read;
        }
        read.extend_from_slice(buffer.filled());
    }
}

/// The first byte selects the size of the pieces. The output must not depend on that size, and
/// repairing the output a second time must not change it.
pub fn fuzz_authority(data: &[u8]) {
    let Some((&pieces, frames)) = data.split_first() else {
        return;
    };
    let sent = [PREFACE, frames].concat();
    let read = passed(&sent, sent.len());
    assert_eq!(passed(&sent, usize::from(pieces) + 1), read);
    // The filter holds the probe in front, so that all later ones pass.
    let again = [PREFACE, &PROBE, &read[PREFACE.len()..]].concat();
    assert_eq!(passed(&again, again.len()), read);
}
