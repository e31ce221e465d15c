//! A raw HTTP/2 client that can violate the protocol.
//!
//! Tests of limits and malformed requests use it to send single frames and to ignore flow control,
//! neither of which a regular client library allows.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Timeout of reads and writes.
const IO_TIMEOUT: Duration = Duration::from_secs(20);
/// The connection preface, which every client sends first.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The default `SETTINGS_MAX_FRAME_SIZE`, which every server accepts.
const FRAME_MAX: usize = 16 << 10;

/// Frame type `DATA`.
pub const DATA: u8 = 0;
/// Frame type `HEADERS`, which opens a stream.
pub const HEADERS: u8 = 1;
/// Frame type `RST_STREAM`.
pub const RESET: u8 = 3;
/// Frame type `SETTINGS`.
pub const SETTINGS: u8 = 4;
/// Frame type `PING`.
pub const PING: u8 = 6;
/// Frame type `WINDOW_UPDATE`.
pub const WINDOW_UPDATE: u8 = 8;
/// Frame type `CONTINUATION`, with more headers.
pub const CONTINUATION: u8 = 9;

/// Flag of the last frame of a request.
pub const END_STREAM: u8 = 1;
/// Flag of the last frame of a header block.
pub const END_HEADERS: u8 = 4;

/// Identifier of `SETTINGS_INITIAL_WINDOW_SIZE`: the bytes that a peer may send on a new stream
/// before it needs a window update.
pub const INITIAL_WINDOW: u16 = 4;

/// A received frame.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The frame type.
    pub kind: u8,
    /// The flags.
    pub flags: u8,
    /// The stream identifier; 0 for the connection.
    pub stream: u32,
    /// The payload.
    pub payload: Vec<u8>,
}

/// Encodes a frame.
#[must_use]
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a short payload");
    let mut bytes = length.to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// The header block of a gRPC call, encoded without HPACK's dynamic table.
#[must_use]
pub fn call(path: &str) -> Vec<u8> {
    // `:method: POST` and `:scheme: http` are entries of HPACK's static table. The next three
    // header fields refer to that table for their names.
    let mut block = vec![0x83, 0x86];
    let fields: [(&[u8], &str); 3] = [
        (&[0x04], path),
        (&[0x01], "localhost"),
        (&[0x0f, 0x10], "application/grpc"),
    ];
    for (name, value) in fields {
        block.extend(name);
        block.push(u8::try_from(value.len()).expect("a short value"));
        block.extend(value.as_bytes());
    }
    block.extend(b"\x00\x02te\x08trailers");
    block
}

/// Adds the gRPC prefix to a message. The prefix marks it as uncompressed and gives its length.
#[must_use]
pub fn message(bytes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(bytes.len()).expect("a short message");
    let mut framed = vec![0];
    framed.extend(length.to_be_bytes());
    framed.extend(bytes);
    framed
}

/// A connection for raw frames.
pub struct Http2Connection {
    socket: TcpStream,
    next: u32,
}

impl Http2Connection {
    /// Connects and sends these settings. The settings of the server are ignored.
    ///
    /// # Errors
    /// When the connection fails.
    pub fn connect(endpoint: &str, settings: &[(u16, u32)]) -> io::Result<Self> {
        let socket = TcpStream::connect(endpoint)?;
        socket.set_read_timeout(Some(IO_TIMEOUT))?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        socket.set_nodelay(true)?;
        let mut payload = Vec::new();
        for (name, value) in settings {
            payload.extend(name.to_be_bytes());
            payload.extend(value.to_be_bytes());
        }
        let mut this = Self { socket, next: 1 };
        this.send(&[PREFACE, &frame(SETTINGS, 0, 0, &payload)].concat())?;
        Ok(this)
    }

    /// Sends raw bytes.
    ///
    /// # Errors
    /// When the server has closed the connection, or accepts no data within the timeout.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(bytes)
    }

    /// Reads and discards all responses, on a thread that ends with the connection.
    ///
    /// # Panics
    /// When the process has no free file descriptors.
    pub fn discard_responses(&self) {
        let mut socket = self.socket.try_clone().expect("a descriptor is free");
        std::thread::spawn(move || io::copy(&mut socket, &mut io::sink()));
    }

    /// Allocates a stream identifier.
    pub fn stream(&mut self) -> u32 {
        let stream = self.next;
        self.next += 2;
        stream
    }

    /// Calls a method with one message, and returns the stream of the response.
    ///
    /// # Errors
    /// As [`Http2Connection::send`].
    pub fn ask(&mut self, path: &str, bytes: &[u8]) -> io::Result<u32> {
        let stream = self.begin(path)?;
        self.data(stream, &message(bytes), END_STREAM)?;
        Ok(stream)
    }

    /// Opens a stream for a call without sending a message.
    ///
    /// # Errors
    /// As [`Http2Connection::send`].
    pub fn begin(&mut self, path: &str) -> io::Result<u32> {
        let stream = self.stream();
        self.send(&frame(HEADERS, END_HEADERS, stream, &call(path)))?;
        Ok(stream)
    }

    /// Sends data in as many frames as necessary. `flags` apply to the last frame.
    ///
    /// # Errors
    /// As [`Http2Connection::send`].
    pub fn data(&mut self, stream: u32, bytes: &[u8], flags: u8) -> io::Result<()> {
        let mut frames = Vec::with_capacity(bytes.len() + 100);
        let mut pieces = bytes.chunks(FRAME_MAX).peekable();
        while let Some(piece) = pieces.next() {
            let flags = if pieces.peek().is_none() { flags } else { 0 };
            frames.extend(frame(DATA, flags, stream, piece));
        }
        self.send(&frames)
    }

    /// Reads the next frame.
    ///
    /// # Errors
    /// When the connection ends, or nothing arrives within the timeout.
    pub fn read(&mut self) -> io::Result<Frame> {
        let mut head = [0; 9];
        self.socket.read_exact(&mut head)?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.socket.read_exact(&mut payload)?;
        Ok(Frame {
            kind,
            flags,
            stream: u32::from_be_bytes(stream) & (u32::MAX >> 1),
            payload,
        })
    }

    /// Reads until a frame of this type arrives.
    ///
    /// # Errors
    /// As [`Http2Connection::read`].
    pub fn read_until(&mut self, kind: u8) -> io::Result<Frame> {
        loop {
            let frame = self.read()?;
            if frame.kind == kind {
                return Ok(frame);
            }
        }
    }
}
