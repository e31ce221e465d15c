//! A multipart upload of a file that is produced piece by piece. The file may be compressed and
//! then encrypted on the way.

use crate::{encryption::Cipher, error::store_error};
use aws_lc_rs::digest::{self, Context};
use bytes::Bytes;
use object_store::{MultipartUpload, WriteMultipart};
use std::{
    io::{self, Write as _},
    mem::take,
};

/// The smallest size of an uploaded part.
pub const PART_BYTES: usize = 8 << 20;
/// S3 and Google Cloud Storage accept 10,000 parts. The rest is for the overhead of encryption.
const PARTS_MAX: u64 = 9_900;
/// The number of parts uploaded concurrently.
const CONCURRENT_PARTS: usize = 2;
/// zstd's default level.
const LEVEL: i32 = 3;
/// The memory of the compressor at that level, and of the piece that it works on.
const COMPRESSOR_BYTES: usize = 6 << 20;

type Compressor = zstd::Encoder<'static, Vec<u8>>;

/// A completed upload.
#[derive(Debug)]
pub struct Uploaded {
    /// The size of the file before its encryption.
    pub bytes: u64,
    /// The SHA-256 of the stored file, in hexadecimal.
    pub sha256: String,
}

/// An upload in progress. It must be finished or aborted, or the store keeps its parts.
pub struct Upload {
    writer: WriteMultipart,
    compressor: Option<Compressor>,
    cipher: Option<Cipher>,
    /// The size of the file so far, before its encryption.
    bytes: u64,
    /// The SHA-256 of everything sent so far.
    digest: Context,
}

impl Upload {
    /// Starts the upload of about `bytes` bytes.
    pub(crate) fn new(
        upload: Box<dyn MultipartUpload>,
        bytes: u64,
        compressor: Option<Compressor>,
        cipher: Option<Cipher>,
    ) -> Self {
        Self {
            writer: WriteMultipart::new_with_chunk_size(upload, part_bytes(bytes)),
            compressor,
            cipher,
            bytes: 0,
            digest: Context::new(&digest::SHA256),
        }
    }

    /// The most memory that the upload of about `bytes` bytes takes.
    pub fn memory_bytes(bytes: u64) -> usize {
        COMPRESSOR_BYTES + (CONCURRENT_PARTS * part_bytes(bytes)).min(bytes as usize)
    }

    /// Appends data to the upload. Returns by how many bytes the file has grown.
    pub async fn send(&mut self, mut data: Bytes) -> anyhow::Result<usize> {
        if let Some(compressor) = &mut self.compressor {
            compressor.write_all(&data)?;
            // A copy, because the writer would keep the buffer's spare capacity until it has a part.
            data = Bytes::copy_from_slice(&take(compressor.get_mut()));
        }
        let added = data.len();
        self.bytes += added as u64;
        let data = match &mut self.cipher {
            Some(cipher) => cipher.update(&data)?.into(),
            None => data,
        };
        self.put(data).await?;
        Ok(added)
    }

    async fn put(&mut self, data: Bytes) -> anyhow::Result<()> {
        let ready = self.writer.wait_for_capacity(CONCURRENT_PARTS).await;
        ready.map_err(store_error)?;
        self.digest.update(&data);
        self.writer.put(data);
        Ok(())
    }

    /// Completes the file.
    pub async fn finish(mut self) -> anyhow::Result<Uploaded> {
        if let Some(compressor) = self.compressor.take() {
            self.send(compressor.finish()?.into()).await?;
        }
        if let Some(cipher) = self.cipher.take() {
            let end = cipher.finish()?;
            self.put(end.into()).await?;
        }
        self.writer.finish().await.map_err(store_error)?;
        Ok(Uploaded {
            bytes: self.bytes,
            sha256: hex::encode(self.digest.finish()),
        })
    }

    /// Aborts the upload, and deletes the parts that were already sent.
    pub async fn abort(self) {
        // Ignore errors: the store may be unreachable, and the caller already has an error.
        let _ = self.writer.abort().await;
    }
}

/// Starts a file in the format of the program `zstd`.
pub fn compressor() -> io::Result<Compressor> {
    let mut compressor = zstd::Encoder::new(Vec::new(), LEVEL)?;
    compressor.include_checksum(true)?;
    Ok(compressor)
}

/// The size of the parts of a file. Some stores demand that all but the last are equal.
fn part_bytes(file_bytes: u64) -> usize {
    PART_BYTES.max(file_bytes.div_ceil(PARTS_MAX) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_file_of_any_size_fits_into_ten_thousand_parts() {
        assert_eq!(part_bytes(1 << 30), PART_BYTES);
        for bytes in [78 << 30, 79 << 30, 1 << 40] {
            let encrypted: u64 = bytes + bytes / 4096 + 4096;
            assert!(encrypted.div_ceil(part_bytes(bytes) as u64) <= 10_000);
        }
    }
}
