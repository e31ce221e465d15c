//! Encodes a message without copying its large values, which many responses may share.

#![expect(unsafe_code, reason = "prost writes only to the unsafe trait BufMut")]

use bytes::{Buf, BufMut, Bytes, buf::UninitSlice};
use prost::Message;

/// Smaller values are copied.
const OWN_BUFFER_BYTES: usize = 16 << 10;
/// Copies are collected up to this size, so that sent parts of a long message can be released.
const COPIED_BYTES_MAX: usize = 256 << 10;

/// The buffers of an encoded message.
pub fn encode_in_buffers(message: &impl Message) -> Vec<Bytes> {
    let mut buffers = Buffers::default();
    message.encode_raw(&mut buffers);
    buffers.finish_last();
    buffers.finished
}

#[derive(Default)]
struct Buffers {
    finished: Vec<Bytes>,
    last: Vec<u8>,
}

impl Buffers {
    fn finish_last(&mut self) {
        self.finished.push(Bytes::copy_from_slice(&self.last));
        self.last.clear();
    }
}

// SAFETY: the three required methods are those of `last`.
unsafe impl BufMut for Buffers {
    fn remaining_mut(&self) -> usize {
        self.last.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: the caller has initialized this many bytes of `chunk_mut`.
        unsafe { self.last.advance_mut(count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.last.chunk_mut()
    }

    fn put<T: Buf>(&mut self, mut value: T) {
        if value.remaining() < OWN_BUFFER_BYTES && self.last.len() < COPIED_BYTES_MAX {
            return self.last.put(value);
        }
        self.finish_last();
        self.finished.push(value.copy_to_bytes(value.remaining()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::{etcdserverpb as pb, mvccpb::KeyValue};

    #[test]
    fn the_encoding_is_the_usual_one_and_refers_to_large_values() {
        let kv = |bytes| KeyValue {
            value: vec![7; bytes].into(),
            lease: 1,
            ..Default::default()
        };
        let message = pb::RangeResponse {
            kvs: [vec![kv(OWN_BUFFER_BYTES)], vec![kv(1000); 600]].concat(),
            ..Default::default()
        };
        let buffers = encode_in_buffers(&message);
        assert!(buffers.concat() == message.encode_to_vec());
        assert_eq!(buffers[1].as_ptr(), message.kvs[0].value.as_ptr());
        assert!(buffers.iter().all(|it| it.len() < COPIED_BYTES_MAX + 2000));
    }
}
