//! Tracks gRPC message boundaries in a stream of bytes, for metrics and size limits. A message is a
//! flag byte, a four-byte length, and the data.

use tonic::Status;

/// Length of the prefix: one flag byte and four bytes for the length.
pub const PREFIX_LEN: usize = 5;

/// The prefix of an uncompressed message of this length.
pub fn prefix(length: usize) -> Result<[u8; PREFIX_LEN], Status> {
    let length = u32::try_from(length)
        .map_err(|_| Status::resource_exhausted("the response exceeds 4 GiB"))?;
    let mut prefix = [0; PREFIX_LEN];
    prefix[1..].copy_from_slice(&length.to_be_bytes());
    Ok(prefix)
}

/// Follows a stream of messages without storing the data.
#[derive(Default)]
pub struct MessageScanner {
    header: [u8; PREFIX_LEN],
    header_len: usize,
    /// Length of the current message.
    length: usize,
    rest: usize,
}

/// Statistics of one piece of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameCounts {
    /// The number of messages whose prefix ends in this piece.
    pub messages: u64,
    /// Bytes of message data, without prefixes.
    pub bytes: u64,
    /// The largest message length in a prefix.
    pub largest: usize,
}

impl MessageScanner {
    /// How many bytes of the current, incomplete message have arrived, including its prefix.
    pub fn unfinished(&self) -> usize {
        match self.rest {
            0 => self.header_len,
            rest => self.last_len() - rest,
        }
    }

    /// The length of the last message that has begun, including its prefix.
    pub fn last_len(&self) -> usize {
        PREFIX_LEN + self.length
    }

    /// Processes the next piece of the stream.
    pub fn read(&mut self, mut piece: &[u8]) -> FrameCounts {
        let mut seen = FrameCounts::default();
        while !piece.is_empty() {
            if self.rest > 0 {
                let taken = piece.len().min(self.rest);
                (self.rest, seen.bytes) = (self.rest - taken, seen.bytes + taken as u64);
                piece = &piece[taken..];
                continue;
            }
            let taken = piece.len().min(self.header.len() - self.header_len);
            self.header[self.header_len..][..taken].copy_from_slice(&piece[..taken]);
            (self.header_len, piece) = (self.header_len + taken, &piece[taken..]);
            if self.header_len == self.header.len() {
                let [_, length @ ..] = self.header;
                self.length = u32::from_be_bytes(length) as usize;
                (self.header_len, self.rest) = (0, self.length);
                (seen.messages, seen.largest) = (seen.messages + 1, seen.largest.max(self.rest));
            }
        }
        seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(length: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend(u32::try_from(length).unwrap().to_be_bytes());
        bytes.extend(std::iter::repeat_n(9, length));
        bytes
    }

    #[test]
    fn bytes_of_an_incomplete_message_are_counted() {
        let mut frames = MessageScanner::default();
        let mut unfinished = |piece: &[u8]| {
            frames.read(piece);
            frames.unfinished()
        };
        let bytes = message(100);
        assert_eq!(unfinished(&bytes[..3]), 3);
        assert_eq!(unfinished(&bytes[3..45]), 45);
        assert_eq!(unfinished(&[&bytes[45..], &bytes[..6]].concat()), 6);
        assert_eq!(unfinished(&bytes[6..]), 0);
    }

    #[test]
    fn counts_do_not_depend_on_chunk_size() {
        let stream: Vec<u8> = [message(3), message(0), message(700)].concat();
        for size in 1..stream.len() {
            let mut frames = MessageScanner::default();
            let mut total = FrameCounts::default();
            for piece in stream.chunks(size) {
                let seen = frames.read(piece);
                total.messages += seen.messages;
                total.bytes += seen.bytes;
                total.largest = total.largest.max(seen.largest);
            }
            assert_eq!(
                total,
                FrameCounts {
                    messages: 3,
                    bytes: 703,
                    largest: 700
                },
                "pieces of {size}"
            );
        }
    }
}
