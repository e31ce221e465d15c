//! Reads a snapshot file, or the database file of a stopped etcd member.

use super::{compression::expand, packing::Packed};
use crate::takeover::placeholder::is_placeholder;
use anyhow::anyhow;
use aws_lc_rs::digest;
use std::{fs, os::unix::fs::FileExt as _, path::Path};
use sternpost_bolt::{Reader, Value};

/// The length of the SHA-256 at the end of a snapshot. The database itself is a whole number of
/// sectors long, so the file's length shows whether a digest is appended.
const DIGEST_BYTES: u64 = 32;
const SECTOR_BYTES: u64 = 512;
/// Size of the read buffer for verifying the digest.
const READ_BYTES: usize = 1 << 20;

/// An open file. All error messages contain its path.
pub struct File {
    name: String,
    /// The content, which has no path if it was compressed.
    content: fs::File,
    /// The length without the digest.
    bytes: u64,
    has_digest: bool,
    reader: Reader,
}

/// A callback that receives the key and the value of a row.
type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> anyhow::Result<()> + 'v;

impl File {
    /// Opens a file and reads its first pages. A compressed file is expanded first, which may fail
    /// with [`super::NoSpace`].
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        let file_error = |error: &dyn std::fmt::Display| anyhow!("{name}: {error}");
        let file = fs::File::open(path).map_err(|error| file_error(&error))?;
        let found = file.metadata().map_err(|error| file_error(&error))?;
        if !found.is_file() {
            return Err(file_error(&"not a regular file"));
        }
        if is_placeholder(path) {
            return Err(file_error(
                &"a placeholder without data, from the directory of a Sternpost member: restore from its whole data directory, and make backups with `etcdctl snapshot save`",
            ));
        }
        let copy = file.try_clone().map_err(|error| file_error(&error))?;
        let content = expand(copy).map_err(|error| {
            // Unlike a new error, a context keeps the type of the cause.
            let text = crlf_error(&name, &file).unwrap_or_else(|| file_error(&error));
            error.context(text)
        })?;
        let found = content.metadata().map_err(|error| file_error(&error))?;
        let file = content.try_clone().map_err(|error| file_error(&error))?;
        let has_digest = found.len() % SECTOR_BYTES == DIGEST_BYTES;
        let bytes = if has_digest {
            found.len() - DIGEST_BYTES
        } else {
            found.len()
        };
        if !bytes.is_multiple_of(SECTOR_BYTES)
            && let Some(error) = crlf_error(&name, &content)
        {
            return Err(error);
        }
        let reader = Reader::open(file, bytes).map_err(|error| {
            // If the first pages are damaged, the digest names the cause.
            let cause = if has_digest {
                check_digest(&name, &content, bytes).err()
            } else {
                crlf_error(&name, &content)
            };
            cause.unwrap_or_else(|| file_error(&error))
        })?;
        Ok(Self {
            name,
            content,
            bytes,
            has_digest,
            reader,
        })
    }

    /// The length of the database.
    pub fn bytes(&self) -> u64 {
        self.reader.bytes()
    }

    /// Reads the whole file and verifies its SHA-256.
    pub fn check(&self) -> anyhow::Result<()> {
        let (name, content) = (&self.name, &self.content);
        let checked = if self.has_digest {
            check_digest(name, content, self.bytes)
        } else {
            Err(crlf_error(name, content).unwrap_or_else(|| {
                anyhow!(
                    "snapshot missing hash but --skip-hash-check=false: {name} may be a copy of a member's own database, which has no hash"
                )
            }))
        };
        // Padding or a line of text may follow the digest.
        checked.or_else(|error| {
            if self.bytes() < self.bytes {
                check_digest(name, content, self.bytes()).map_err(|_| error)
            } else {
                Err(error)
            }
        })
    }

    /// The names of all buckets.
    pub fn buckets(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        let mut buckets = self
            .reader
            .buckets()
            .map_err(|error| self.bolt_error(&error))?;
        while let Some(row) = buckets.next().map_err(|error| self.bolt_error(&error))? {
            names.push(row.key.to_vec());
        }
        Ok(names)
    }

    /// Calls `visit` for all rows of a bucket, in order. A missing bucket counts as empty.
    pub fn each(&self, bucket: &[u8], visit: &mut Visit<'_>) -> anyhow::Result<()> {
        let bolt_error = |error| self.bolt_error(&error);
        let Some(bucket) = self.reader.bucket(bucket).map_err(bolt_error)? else {
            return Ok(());
        };
        let mut rows = self.reader.rows(&bucket).map_err(bolt_error)?;
        while let Some(row) = rows.next().map_err(bolt_error)? {
            // etcd has no nested buckets.
            if let Value::Bytes(value) = row.value {
                visit(row.key, value).map_err(|error| self.file_error(&error))?;
            }
        }
        Ok(())
    }

    /// The value of a key. This reads the whole bucket, so it is only meant for small buckets.
    pub fn value(&self, bucket: &str, key: &str) -> anyhow::Result<Option<Vec<u8>>> {
        let mut found = None;
        self.each(bucket.as_bytes(), &mut |name, value| {
            if name == key.as_bytes() {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn bolt_error(&self, error: &sternpost_bolt::Error) -> anyhow::Error {
        self.file_error(error)
    }

    fn file_error(&self, what: &dyn std::fmt::Display) -> anyhow::Error {
        anyhow!("{}: {what}", self.name)
    }
}

/// Verifies the SHA-256 that follows the first `bytes` bytes of a file. The error begins as
/// etcdutl's does, because scripts look for that text.
fn check_digest(name: &str, file: &fs::File, bytes: u64) -> anyhow::Result<()> {
    let (expected, found) = digests(file, bytes).map_err(|error| anyhow!("{name}: {error}"))?;
    if expected == found.as_ref() {
        Ok(())
    } else {
        Err(crlf_error(name, file).unwrap_or_else(|| {
            anyhow!(
                "expected sha256 {}, got {}: the file is damaged: {name}",
                listed(&expected),
                listed(found.as_ref())
            )
        }))
    }
}

fn crlf_error(name: &str, file: &fs::File) -> Option<anyhow::Error> {
    Packed::with_crlf(file).map(|packed| anyhow!("{name}: the file is {packed}"))
}

fn digests(file: &fs::File, bytes: u64) -> std::io::Result<(Vec<u8>, digest::Digest)> {
    let mut digest = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; READ_BYTES];
    for at in (0..bytes).step_by(READ_BYTES) {
        let part = &mut buffer[..(bytes - at).min(READ_BYTES as u64) as usize];
        file.read_exact_at(part, at)?;
        digest.update(part);
    }
    let mut expected = vec![0; DIGEST_BYTES as usize];
    file.read_exact_at(&mut expected, bytes)?;
    Ok((expected, digest.finish()))
}

/// Formats bytes as Go does, to match etcdutl's output.
fn listed(bytes: &[u8]) -> String {
    let numbers: Vec<String> = bytes.iter().map(u8::to_string).collect();
    format!("[{}]", numbers.join(" "))
}
