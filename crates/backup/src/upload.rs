//! A multipart upload, for files of unknown length.

use crate::{encryption::Cipher, error::text};
use aws_lc_rs::digest::{self, Context, Digest};
use bytes::Bytes;
use object_store::{MultipartUpload, WriteMultipart};

/// The size of an uploaded part. S3 accepts at most 10,000 parts, which limits a file to about 80
/// GiB.
pub const PART_BYTES: usize = 8 << 20;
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
    /// Starts an upload with no data yet. If `cipher` is set, the data is encrypted.
    pub(crate) fn new(upload: Box<dyn MultipartUpload>, cipher: Option<Cipher>) -> Self {
        Self {
            writer: WriteMultipart::new_with_chunk_size(upload, PART_BYTES),
            cipher,
            digest: Context::new(&digest::SHA256),
        }
    }

    /// Appends data to the upload.
    pub async fn send(&mut self, data: Bytes) -> Result<(), String> {
        let data = match &mut self.cipher {
            Some(cipher) => cipher
                .update(&data)
                .map_err(|error| error.to_string())?
                .into(),
            None => data,
        };
        self.put(data).await
    }

    async fn put(&mut self, data: Bytes) -> Result<(), String> {
        let ready = self.writer.wait_for_capacity(CONCURRENT_PARTS).await;
        ready.map_err(text)?;
        self.digest.update(&data);
        self.writer.put(data);
        Ok(())
    }

    /// Completes the file. Returns its SHA-256.
    pub async fn finish(mut self) -> Result<Digest, String> {
        if let Some(cipher) = self.cipher.take() {
            let end = cipher.finish().map_err(|error| error.to_string())?;
            self.put(end.into()).await?;
        }
        self.writer.finish().await.map_err(text)?;
        Ok(self.digest.finish())
    }

    /// Aborts the upload, and deletes the parts that were already sent.
    pub async fn abort(self) {
        // Ignore errors: the store may be unreachable, and the caller already has an error.
        let _ = self.writer.abort().await;
    }
}
