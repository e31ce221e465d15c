//! Decompresses a series of gzip members or zstd frames.
//!
//! The series ends at the first bytes that begin no frame, as it does for `gzip -d`. Tapes and `dd`
//! pad a file with zeros, and `kubectl run` appends a line of text. If damage ends the series early,
//! the snapshot is shorter than its header says, or lacks its SHA-256.
//!
//! `MultiGzDecoder` and `zstd::Decoder` fail on such padding, and stopping before it skips their checksums.

use flate2::bufread::GzDecoder;
use std::{
    fs::File,
    io::{self, BufReader, Read, Seek as _},
    os::unix::fs::FileExt as _,
};

const INPUT_BYTES: usize = 128 << 10;

/// The format of a frame.
pub(super) enum Codec {
    Gzip,
    Zstd,
}

impl Codec {
    /// The format of the frame that begins with `head`.
    pub(super) fn of(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            // pzstd begins with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            _ => None,
        }
    }
}

/// The content of all frames.
pub(super) struct Frames(Option<Frame>);

enum Frame {
    Gzip(Box<GzDecoder<BufReader<File>>>),
    /// The decoder refuses windows above 128 MiB.
    Zstd(zstd::Decoder<'static, BufReader<File>>),
}

impl Frames {
    /// Begins at the position of `file`.
    pub(super) fn new(file: File) -> io::Result<Self> {
        Frame::next(BufReader::with_capacity(INPUT_BYTES, file)).map(Self)
    }
}

impl Frame {
    fn next(mut input: BufReader<File>) -> io::Result<Option<Self>> {
        let (mut magic, position) = ([0; 4], input.stream_position()?);
        input.get_ref().read_at(&mut magic, position)?;
        Ok(match Codec::of(&magic) {
            Some(Codec::Gzip) => Some(Self::Gzip(Box::new(GzDecoder::new(input)))),
            Some(Codec::Zstd) => Some(Self::Zstd(
                zstd::Decoder::with_buffer(input)?.single_frame(),
            )),
            None => None,
        })
    }

    fn into_input(self) -> BufReader<File> {
        match self {
            Self::Gzip(decoder) => decoder.into_inner(),
            Self::Zstd(decoder) => decoder.finish(),
        }
    }
}

impl Read for Frames {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = match &mut self.0 {
                Some(Frame::Gzip(decoder)) => decoder.read(buffer)?,
                Some(Frame::Zstd(decoder)) => decoder.read(buffer)?,
                None => return Ok(0),
            };
            match self.0.take_if(|_| read == 0 && !buffer.is_empty()) {
                Some(ended) => self.0 = Frame::next(ended.into_input())?,
                None => return Ok(read),
            }
        }
    }
}
