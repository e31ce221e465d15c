//! A multipart upload of a file that is produced piece by piece.

use crate::{encryption::Cipher, error::store_error};
use aws_lc_rs::digest::{self, Context, Digest};
use bytes::Bytes;
use object_store::{MultipartUpload, WriteMultipart};

/// The smallest size of an uploaded part.
pub const PART_BYTES: usize = 8 << 20;
/// S3 and Google Cloud Storage accept 10,000 parts. The rest is for the overhead of encryption.
const PARTS_MAX: u64 = 9_900;
/// The number of parts uploaded concurrently.
const CONCURRENT_PARTS: usize = 2;

/// An upload in progress. It must be finished or aborted, or the store keeps its parts.
pub struct Upload {
    writer: WriteMultipart,
    cipher: Option<Cipher>,
    /// The SHA-256 of everything sent so far.
    digest: Context,
}

impl Upload {
    /// Starts the upload of about `bytes` bytes. If `cipher` is set, the data is encrypted.
    pub(crate) fn new(
        upload: Box<dyn MultipartUpload>,
        bytes: u64,
        cipher: Option<Cipher>,
    ) -> Self {
        Self {
            writer: WriteMultipart::new_with_chunk_size(upload, part_bytes(bytes)),
            cipher,
            digest: Context::new(&digest::SHA256),
        }
    }

    /// Appends data to the upload.
    pub async fn send(&mut self, data: Bytes) -> anyhow::Result<()> {
        let data = match &mut self.cipher {
            Some(cipher) => cipher.update(&data)?.into(),
            None => data,
        };
        self.put(data).await
    }

    async fn put(&mut self, data: Bytes) -> anyhow::Result<()> {
        let ready = self.writer.wait_for_capacity(CONCURRENT_PARTS).await;
        ready.map_err(store_error)?;
        self.digest.update(&data);
        self.writer.put(data);
        Ok(())
    }

    /// Completes the file. Returns its SHA-256.
    pub async fn finish(mut self) -> anyhow::Result<Digest> {
        if let Some(cipher) = self.cipher.take() {
            let end = cipher.finish()?;
            self.put(end.into()).await?;
        }
        self.writer.finish().await.map_err(store_error)?;
        Ok(self.digest.finish())
    }

    /// Aborts the upload, and deletes the parts that were already sent.
    pub async fn abort(self) {
        // Ignore errors: the store may be unreachable, and the caller already has an error.
        let _ = self.writer.abort().await;
    }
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
