//! Files that flags refer to, and error messages about them.
//!
//! Some of these files contain private keys, and the messages are logged. So a message consists
//! only of the flag, the path, a place and a fixed text, and never quotes the file.

use anyhow::anyhow;
use std::{
    fmt,
    fs::File,
    io::{self, Read as _},
    path::PathBuf,
};
use sternpost_text::pem::PemError;

/// Size limit, far above that of real certificates, bundles and revocation lists.
const FILE_MAX_BYTES: u64 = 64 << 20;

/// A file and the flag that refers to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlagFile {
    /// The flag, with its dashes.
    pub flag: String,
    /// The path of the file.
    pub path: PathBuf,
}

impl fmt::Display for FlagFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.flag, self.path.display())
    }
}

impl FlagFile {
    /// Reads the whole file.
    pub fn read(&self) -> anyhow::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let read = File::open(&self.path)
            .and_then(|file| file.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes));
        match read {
            Ok(length) if length as u64 <= FILE_MAX_BYTES => Ok(bytes),
            Ok(_) => Err(self.error("is larger than 64 MiB")),
            Err(error) => Err(anyhow!("{self} can't be read: {}", io_error_text(&error))),
        }
    }

    /// An error message about this file.
    pub fn error(&self, what: &'static str) -> anyhow::Error {
        anyhow!("{self} {what}")
    }

    /// An error message about the sections of this file.
    pub fn pem_error(&self, error: &PemError) -> anyhow::Error {
        anyhow!("{self} {error}")
    }

    /// An error message about one certificate in this file, counted from 1.
    pub fn certificate_error(&self, number: usize, why: &'static str) -> anyhow::Error {
        anyhow!("{self} is damaged: certificate {number} can't be read: {why}")
    }
}

/// The operating system's error message without the error number.
fn io_error_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error")
        .next()
        .unwrap_or_default()
        .to_lowercase()
}
