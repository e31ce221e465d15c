//! Lets h2 serve clients whose `:authority` isn't a valid URI authority.
//!
//! Each header block goes to [`hpack`], which replaces an `:authority` value that h2 would reject.

use super::{
    frame::{END_STREAM, HEAD_BYTES, Head, Next, PADDED, PAYLOAD_MAX_BYTES},
    hpack,
};
use std::borrow::Cow;

/// A header block with more than this many frames passes unchanged. h2 rejects such a block anyway,
/// because this many full frames already reach h2's size limit for request headers.
const BLOCK_FRAMES_MAX: usize = 4;

const CONTINUATION: u8 = 9;

const END_HEADERS: u8 = 0x4;
const PRIORITY: u8 = 0x20;
/// Length of the fields that the `PRIORITY` flag adds.
const PRIORITY_BYTES: usize = 5;

/// Inspects a header block when all its frames have arrived.
pub fn header_block(bytes: &[u8]) -> Next {
    let mut length = 0;
    for number in 0..BLOCK_FRAMES_MAX {
        let Some(head) = Head::read(&bytes[length..]) else {
            return Next::Wait;
        };
        if head.length > PAYLOAD_MAX_BYTES {
            break;
        }
        length += HEAD_BYTES + head.length;
        if bytes.len() < length {
            return Next::Wait;
        }
        if number > 0 && head.kind != CONTINUATION {
            break;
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

#[cfg(test)]
mod tests {
    use super::{
        super::{filter::PREFACE, frame::HEADERS, fuzz::passed},
        *,
    };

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
            &[&long, &frame(0, 0, b"data")],
        ] {
            assert_eq!(seen(frames), frames.concat());
        }
        let http1 = b"PRI * HTTP/1.1\r\nHost: /\r\n\r\n";
        assert_eq!(passed(http1, 5), http1);
    }
}
