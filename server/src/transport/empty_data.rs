//! Drops DATA frames that have no data and don't end their stream.
//!
//! Some clients flush with such a frame after each message. h2 ignores them, but closes the
//! connection at the 101st, and has no setting for that.

use super::frame::{END_STREAM, HEAD_BYTES, Head, Next, PADDED};

const DATA: u8 = 0;
const WINDOW_UPDATE: u8 = 8;
/// The stream identifier of the connection itself.
const CONNECTION: [u8; 4] = [0; 4];

/// Decides about the frame at the start of `bytes`. `None` if h2 must see it.
pub fn inspect(head: &Head, bytes: &[u8]) -> Option<Next> {
    if head.kind != DATA || head.flags & END_STREAM != 0 || head.stream == CONNECTION {
        return None;
    }
    let length = HEAD_BYTES + head.length;
    if head.flags & PADDED == 0 {
        return (head.length == 0).then(|| Next::Answer(length, Vec::new()));
    }
    // The first byte of the payload is the length of the padding that follows the data.
    let padding = u8::try_from(head.length.checked_sub(1)?).ok()?;
    match bytes.get(HEAD_BYTES..length) {
        None => Some(Next::Wait),
        Some(payload) => (payload[0] == padding).then(|| Next::Answer(length, refund(head))),
    }
}

/// The frames that give the client back the part of its windows that the padding has used.
fn refund(padded: &Head) -> Vec<u8> {
    let (increment, mut frames) = ((padded.length as u32).to_be_bytes(), Vec::new());
    for stream in [CONNECTION, padded.stream] {
        let head = Head {
            length: increment.len(),
            kind: WINDOW_UPDATE,
            flags: 0,
            stream,
        };
        head.put(&increment, &mut frames);
    }
    frames
}
