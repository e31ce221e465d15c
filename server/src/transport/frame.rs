//! The parts of an HTTP/2 frame that the server inspects before h2 reads the frame.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// Length of a frame header.
pub const HEAD_BYTES: usize = 9;
/// h2 closes connections that send longer frames.
pub const PAYLOAD_MAX_BYTES: usize = 16 << 10;

/// The type of the frame that begins a header block.
pub const HEADERS: u8 = 1;

/// The flag of a client's last frame on a stream.
pub const END_STREAM: u8 = 0x1;
/// The flag of a frame with padding.
pub const PADDED: u8 = 0x8;

/// An HTTP/2 frame header.
pub struct Head {
    /// Length of the payload.
    pub length: usize,
    /// The frame type.
    pub kind: u8,
    /// The flags, whose meaning depends on the type.
    pub flags: u8,
    /// The stream identifier.
    pub stream: [u8; 4],
}

impl Head {
    /// Reads the header at the start of `bytes`; `None` if it is incomplete.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let [a, b, c, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        Some(Self {
            length: u32::from_be_bytes([0, a, b, c]) as usize,
            kind,
            flags,
            stream,
        })
    }

    /// Appends a frame with this payload to `frames`.
    pub fn put(&self, payload: &[u8], frames: &mut Vec<u8>) {
        let length = (payload.len() as u32).to_be_bytes();
        frames.extend_from_slice(&length[1..]);
        frames.extend_from_slice(&[self.kind, self.flags]);
        frames.extend_from_slice(&self.stream);
        frames.extend_from_slice(payload);
    }
}

/// How to handle the next bytes from the client.
pub enum Next {
    /// Pass this many bytes unchanged.
    Pass(usize),
    /// Replace this many bytes.
    Replace(usize, Vec<u8>),
    /// Drop this many bytes, and send these frames to the client.
    Answer(usize, Vec<u8>),
    /// The bytes begin with a bandwidth probe.
    Probe,
    /// Wait, because the decision depends on bytes that haven't arrived.
    Wait,
}

/// How many frames a client has sent. Clones share the number.
#[derive(Clone, Default)]
pub struct FrameCount(Arc<AtomicUsize>);

impl FrameCount {
    /// Counts a frame.
    pub fn increment(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    /// The number of frames so far.
    pub fn get(&self) -> usize {
        self.0.load(Relaxed)
    }
}
