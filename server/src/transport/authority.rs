//! Lets h2 serve clients whose `:authority` isn't a valid URI authority.
//!
//! [`AnyAuthority`] sits between a socket and h2 and follows the frames that a client sends. It
//! passes each header block to [`hpack`], which replaces an `:authority` value that h2 would
//! reject. All other bytes pass unchanged. HTTP/1 connections are recognised by their first bytes
//! and aren't inspected further.

use super::hpack;
use bytes::{Buf as _, BytesMut};
use std::{
    borrow::Cow,
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const HEAD_BYTES: usize = 9;
/// h2 closes connections that send longer frames.
const PAYLOAD_MAX_BYTES: usize = 16 << 10;
/// A header block with more than this many frames passes unchanged. h2 rejects such a block anyway,
/// because this many full frames already reach h2's size limit for request headers.
const BLOCK_FRAMES_MAX: usize = 4;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// Length of the fields that the `PRIORITY` flag adds.
const PRIORITY_BYTES: usize = 5;

/// An HTTP/2 frame header.
struct Head {
    length: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

impl Head {
    fn read(bytes: &[u8]) -> Option<Self> {
        let [a, b, c, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        Some(Self {
            length: u32::from_be_bytes([0, a, b, c]) as usize,
            kind,
            flags,
            stream,
        })
    }

    /// Appends a frame with this payload to `frames`.
    fn put(&self, payload: &[u8], frames: &mut Vec<u8>) {
        let length = (payload.len() as u32).to_be_bytes();
        frames.extend_from_slice(&length[1..]);
        frames.extend_from_slice(&[self.kind, self.flags]);
        frames.extend_from_slice(&self.stream);
        frames.extend_from_slice(payload);
    }
}

/// How to handle the next bytes from the client.
enum Next {
    Pass(usize),
    Replace(usize, Vec<u8>),
    /// Wait, because the decision depends on bytes that haven't arrived.
    Wait,
}

/// The position in the client's stream of frames.
struct Frames {
    /// How many bytes of the preface have been received.
    preface: usize,
    /// How many of the next bytes pass without inspection.
    unread: usize,
    is_http1: Arc<AtomicBool>,
}

impl Frames {
    fn next(&mut self, bytes: &[u8]) -> Next {
        if self.preface < PREFACE.len() {
            let expected = &PREFACE[self.preface..];
            let length = bytes.len().min(expected.len());
            self.preface += length;
            if bytes[..length] != expected[..length] {
                self.is_http1.store(true, Ordering::Relaxed);
                (self.preface, self.unread) = (PREFACE.len(), usize::MAX);
            }
            return Next::Pass(length);
        }
        if self.unread == 0 {
            let Some(head) = Head::read(bytes) else {
                return Next::Wait;
            };
            if head.kind == HEADERS && head.length <= PAYLOAD_MAX_BYTES {
                return header_block(bytes);
            }
            self.unread = HEAD_BYTES + head.length;
        }
        let length = self.unread.min(bytes.len());
        self.unread -= length;
        Next::Pass(length)
    }
}

/// Inspects a header block when all its frames have arrived.
fn header_block(bytes: &[u8]) -> Next {
    let mut length = 0;
    for number in 0..BLOCK_FRAMES_MAX {
        let Some(head) = Head::read(&bytes[length..]) else {
            return Next::Wait;
        };
        if (number > 0 && head.kind != CONTINUATION) || head.length > PAYLOAD_MAX_BYTES {
            break;
        }
        length += HEAD_BYTES + head.length;
        if bytes.len() < length {
            return Next::Wait;
        }
        if head.flags & END_HEADERS != 0 {
            let replaced = repaired(&bytes[..length]);
            return replaced.map_or(Next::Pass(length), |new| Next::Replace(length, new));
        }
    }
    // The block is malformed or too long, so h2 will close the connection.
    Next::Pass(length)
}

/// Rewrites the frames of a header block so that its `:authority` is valid. Returns `None` if
/// nothing needs to change.
fn repaired(frames: &[u8]) -> Option<Vec<u8>> {
    let mut head = Head::read(frames)?;
    let (first, mut rest) = frames[HEAD_BYTES..].split_at_checked(head.length)?;
    let (padding, first) = match head.flags & PADDED {
        0 => (0, first),
        _ => first
            .split_first()
            .map(|(length, rest)| (usize::from(*length), rest))?,
    };
    let first = &first[..first.len().checked_sub(padding)?];
    let (priority, first) = match head.flags & PRIORITY {
        0 => (&first[..0], first),
        _ => first.split_at_checked(PRIORITY_BYTES)?,
    };
    let mut fields = Cow::Borrowed(first);
    while let Some(next) = Head::read(rest) {
        let (payload, after) = rest[HEAD_BYTES..].split_at_checked(next.length)?;
        fields.to_mut().extend_from_slice(payload);
        rest = after;
    }
    let block = [priority, &hpack::repair(&fields)?].concat();

    let mut frames = Vec::with_capacity(frames.len() + HEAD_BYTES);
    head.flags &= END_STREAM | PRIORITY;
    let mut pieces = block.chunks(PAYLOAD_MAX_BYTES).peekable();
    while let Some(piece) = pieces.next() {
        if pieces.peek().is_none() {
            head.flags |= END_HEADERS;
        }
        head.put(piece, &mut frames);
        (head.kind, head.flags) = (CONTINUATION, 0);
    }
    Some(frames)
}

/// A socket wrapper that rewrites the `:authority` values that h2 would reject.
pub struct AnyAuthority<S> {
    socket: S,
    frames: Frames,
    /// Bytes that can't be inspected yet.
    waiting: BytesMut,
    /// Inspected bytes, which are returned first.
    ready: BytesMut,
}

impl<S> AnyAuthority<S> {
    /// Wraps a new connection. Sets `is_http1` if the client doesn't speak HTTP/2.
    pub fn new(socket: S, is_http1: Arc<AtomicBool>) -> Self {
        let frames = Frames {
            preface: 0,
            unread: 0,
            is_http1,
        };
        Self {
            socket,
            frames,
            waiting: BytesMut::new(),
            ready: BytesMut::new(),
        }
    }

    /// The number of bytes at the start that pass unchanged.
    fn unchanged(&mut self, bytes: &[u8]) -> usize {
        let mut length = 0;
        while length < bytes.len()
            && let Next::Pass(more) = self.frames.next(&bytes[length..])
        {
            length += more;
        }
        length
    }

    /// Inspects the bytes in `waiting`.
    fn advance(&mut self) {
        while !self.waiting.is_empty() {
            let length = match self.frames.next(&self.waiting) {
                Next::Pass(length) => {
                    self.ready.extend_from_slice(&self.waiting[..length]);
                    length
                }
                Next::Replace(length, new) => {
                    self.ready.extend_from_slice(&new);
                    length
                }
                Next::Wait => return,
            };
            self.waiting.advance(length);
        }
        self.waiting = BytesMut::new();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.ready.is_empty() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.socket).poll_read(cx, buffer))?;
            let new = &buffer.filled()[before..];
            if new.is_empty() {
                // End of the stream. h2 reports the error if a frame is incomplete.
                this.ready = std::mem::take(&mut this.waiting);
                break;
            }
            let unchanged = match this.waiting.is_empty() {
                true => this.unchanged(new),
                false => 0,
            };
            if unchanged < new.len() {
                this.waiting.extend_from_slice(&new[unchanged..]);
                buffer.set_filled(before + unchanged);
                this.advance();
            }
            if unchanged > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        let length = this.ready.len().min(buffer.remaining());
        buffer.put_slice(&this.ready[..length]);
        this.ready.advance(length);
        if this.ready.is_empty() {
            this.ready = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fuzz::passed, *};

    /// `:method: POST`, `:scheme: http`, and a path.
    const FIELDS: &[u8] = b"\x83\x86\x44\x02/a";
    const BAD: &[u8] = b"\x41\x03a/b";
    const GOOD: &[u8] = b"\x41\x03a-b";

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let (mut frames, stream) = (Vec::new(), [0, 0, 0, 1]);
        let length = 0;
        Head {
            length,
            kind,
            flags,
            stream,
        }
        .put(payload, &mut frames);
        frames
    }

    /// Returns the bytes that h2 receives when a client sends these frames. The result must not
    /// depend on the size of the reads.
    fn seen(frames: &[&[u8]]) -> Vec<u8> {
        let sent = [PREFACE, &frames.concat()].concat();
        let whole = passed(&sent, sent.len());
        for length in [1, 7, 40] {
            assert_eq!(passed(&sent, length), whole, "{length} bytes at a time");
        }
        whole.strip_prefix(PREFACE).unwrap().to_vec()
    }

    #[test]
    fn header_block_is_repaired_with_any_framing() {
        let settings = frame(4, 0, &[]);
        let data = frame(0, END_STREAM, b"data");
        let whole = frame(HEADERS, END_HEADERS, &[FIELDS, GOOD].concat());
        let expected = [&settings[..], &whole, &data].concat();

        let plain = frame(HEADERS, END_HEADERS, &[FIELDS, BAD].concat());
        assert_eq!(seen(&[&settings, &plain, &data]), expected);

        let padded = [&b"\x02"[..], FIELDS, BAD, b"\0\0"].concat();
        let padded = frame(HEADERS, END_HEADERS | PADDED, &padded);
        assert_eq!(seen(&[&settings, &padded, &data]), expected);

        let (first, second) = BAD.split_at(3);
        let first = frame(HEADERS, 0, &[FIELDS, first].concat());
        let second = frame(CONTINUATION, END_HEADERS, second);
        assert_eq!(seen(&[&settings, &first, &second, &data]), expected);

        let priority = [0, 0, 0, 0, 15];
        let [sent, kept] = [BAD, GOOD].map(|authority| {
            let flags = END_HEADERS | END_STREAM | PRIORITY;
            frame(HEADERS, flags, &[&priority[..], FIELDS, authority].concat())
        });
        assert_eq!(seen(&[&sent]), kept);
    }

    #[test]
    fn later_header_blocks_are_repaired_too() {
        let [good, bad] =
            [GOOD, BAD].map(|last| frame(HEADERS, END_HEADERS, &[FIELDS, last].concat()));
        let expected = [&good[..], &good, &good].concat();
        assert_eq!(seen(&[&good, &bad, &good]), expected);
    }

    #[test]
    fn long_repaired_block_is_split_at_the_frame_size_limit() {
        let metadata = [&b"\0\x01a\x7f\xfb\x7e"[..], &[b'a'; 16378]].concat();
        let first = frame(HEADERS, 0, &[FIELDS, BAD].concat());
        let second = frame(CONTINUATION, END_HEADERS, &metadata);
        let seen = seen(&[&first, &second]);
        let head = Head::read(&seen).unwrap();
        assert_eq!((head.length, head.flags), (PAYLOAD_MAX_BYTES, 0));
        let head = Head::read(&seen[HEAD_BYTES + head.length..]).unwrap();
        assert_eq!((head.kind, head.flags), (CONTINUATION, END_HEADERS));
    }

    #[test]
    fn all_other_bytes_pass() {
        let unfinished = frame(HEADERS, 0, &[FIELDS, BAD].concat());
        let data = frame(0, 0, b"");
        let headers = frame(HEADERS, END_HEADERS, BAD);
        let long = frame(HEADERS, END_HEADERS, &BAD.repeat(PAYLOAD_MAX_BYTES));
        for frames in [
            // An incomplete frame, a block interrupted by another frame, and an oversized frame.
            &[&headers[..12]][..],
            &[&unfinished, &data],
            &[&long, &data],
        ] {
            assert_eq!(seen(frames), frames.concat());
        }
        let http1 = b"PRI * HTTP/1.1\r\nHost: /\r\n\r\n";
        assert_eq!(passed(http1, 5), http1);
    }
}
