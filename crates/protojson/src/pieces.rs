//! A byte queue that keeps received buffers as they are, so that reading a message copies as
//! little as possible.

use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;

/// A queue of buffers that can be read as a single buffer. Bytes are freed once they are read.
#[derive(Debug, Default)]
pub struct BufferQueue {
    /// Never contains an empty buffer.
    queue: VecDeque<Bytes>,
    bytes: usize,
}

impl BufferQueue {
    /// Appends a buffer.
    pub fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.queue.push_back(piece);
        }
    }

    /// Removes `length` bytes from the front without copying.
    pub fn split_to(&mut self, mut length: usize) -> Self {
        let mut front = Self::default();
        while length > 0
            && let Some(first) = self.queue.front_mut()
        {
            let piece = first.split_to(length.min(first.len()));
            if first.is_empty() {
                self.queue.pop_front();
            }
            length -= piece.len();
            self.bytes -= piece.len();
            front.push(piece);
        }
        front
    }
}

impl Buf for BufferQueue {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.queue.front().map_or(&[], AsRef::as_ref)
    }

    fn advance(&mut self, count: usize) {
        self.split_to(count);
    }

    /// Copies only if the bytes span several buffers.
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        let mut taken = self.split_to(length);
        if taken.queue.len() == 1 {
            return taken.queue.pop_front().unwrap_or_default();
        }
        let mut joined = BytesMut::with_capacity(taken.bytes);
        for piece in taken.queue {
            joined.extend_from_slice(&piece);
        }
        joined.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_read_as_one() {
        let mut pieces = BufferQueue::default();
        for piece in ["ab", "", "cdef", "g"] {
            pieces.push(piece.into());
        }
        assert_eq!(pieces.remaining(), 7);
        assert_eq!(pieces.copy_to_bytes(1), "a");
        assert_eq!(pieces.copy_to_bytes(3), "bcd");
        let mut front = pieces.split_to(2);
        assert_eq!(front.get_u16(), u16::from_be_bytes(*b"ef"));
        assert_eq!((pieces.get_u8(), pieces.remaining()), (b'g', 0));
    }
}
