//! Large responses, which bypass tonic's buffer (ADR 0026).
//!
//! tonic copies and compresses each message into one buffer, on the RPC thread. For a list of 300 MB,
//! that would block the thread's other clients and double the memory, and nothing could be released
//! before the last byte is sent. So tonic encodes an empty message in its place, which the response
//! body replaces with the buffers of the real one.

use super::{
    codec::length,
    frames::{PREFIX_LEN, prefix},
};
use crate::memory::{ConnectionMemory, SMALL_MESSAGE_BYTES};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use std::io::{self, Write as _};
use tokio::{sync::Semaphore, task::spawn_blocking};
use tonic::Status;

/// Limits the threads that compress at the same time.
static COMPRESSORS: Semaphore = Semaphore::const_new(4);

/// A message that replaces a placeholder.
pub struct LargeMessage {
    /// gRPC's flag and length.
    pub prefix: [u8; PREFIX_LEN],
    /// The bytes after the prefix.
    pub buffers: Vec<Bytes>,
}

impl LargeMessage {
    /// The message as it is.
    pub fn plain(buffers: Vec<Bytes>) -> Result<Self, Status> {
        let prefix = prefix(length(&buffers))?;
        Ok(Self { prefix, buffers })
    }

    /// The compressed message. Without free memory for the copy it stays as it is, which gRPC allows
    /// for each message.
    pub async fn compressed(
        buffers: Vec<Bytes>,
        account: ConnectionMemory,
    ) -> Result<Self, Status> {
        let (bytes, mut reservation) = (length(&buffers), account.response(0));
        if account.is_short() || !reservation.try_grow(bytes) {
            return Self::plain(buffers);
        }
        let compress = move || {
            let mut message = Self::plain(gzip(buffers)?)?;
            message.prefix[0] = 1;
            reservation.attach(&mut message.buffers);
            Ok(message)
        };
        if bytes <= SMALL_MESSAGE_BYTES {
            return compress();
        }
        let thread = COMPRESSORS.acquire().await;
        let compressed = spawn_blocking(move || (compress(), thread).0).await;
        compressed.map_err(|error| Status::internal(error.to_string()))?
    }
}

fn gzip(buffers: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let mut compressed = Vec::new();
    for buffer in buffers {
        encoder.write_all(&buffer)?;
        compressed.push(Bytes::copy_from_slice(encoder.get_ref()));
        encoder.get_mut().clear();
    }
    compressed.push(encoder.finish()?.into());
    Ok(compressed)
}
