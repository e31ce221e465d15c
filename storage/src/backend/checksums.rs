//! Verifies one file of a store against the checksums that RocksDB wrote into it.
//!
//! Unlike a checksum of a transfer, these reveal damage that the file had before it was sent. The
//! store need not be open, and nothing is decompressed except the indexes.

#![expect(unsafe_code, reason = "the rocksdb crate can't verify a single file")]

use super::rocks_fault::fault_of_text;
use crate::error::Fault;
use rustix::io::Errno;
use std::{
    ffi::{CStr, CString, c_char},
    fs::File,
    io::{self, BufRead, BufReader, ErrorKind},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

/// A blob file is a header, records and a footer (RocksDB's `db/blob/blob_log_format.h`). RocksDB
/// has no function that verifies one. The header has no checksum, but begins with a magic number
/// and the version.
const BLOB_START: [u8; 8] = [0x37, 0x8f, 0x24, 0, 1, 0, 0, 0];
const BLOB_HEADER_BYTES: usize = 30;
/// The lengths of the key and the value, an expiry, their checksum, and that of the key and value.
const RECORD_HEADER_BYTES: usize = 32;
/// It ends with the checksum of its other bytes.
const BLOB_FOOTER_BYTES: usize = 32;

const READ_BYTES: usize = 256 << 10;

// Defined in `checksums.cc`. The result is null, or the text of an error.
unsafe extern "C" {
    fn sternpost_verify_table(path: *const c_char) -> *mut c_char;
}

/// Verifies a table or a blob file. Damage is a [`Fault::DamagedFiles`] that names the file. Other
/// files pass: RocksDB verifies the manifest when it opens the store.
pub fn verify_file(path: &Path) -> Result<(), Fault> {
    let verified = match path.extension().and_then(|it| it.to_str()) {
        Some("sst") => return verify_table(path),
        Some("blob") => File::open(path).and_then(|file| {
            let bytes = file.metadata()?.len();
            verify_blobs(BufReader::with_capacity(READ_BYTES, file), bytes)
        }),
        _ => Ok(()),
    };
    verified.map_err(|error| read_fault(path, &error))
}

/// A file that the disk can't read is damaged, like one with wrong bytes.
fn read_fault(path: &Path, error: &io::Error) -> Fault {
    let text = format!("{}: {error}", path.display());
    let is_wrong = matches!(
        error.kind(),
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof
    );
    if is_wrong || Errno::from_io_error(error) == Some(Errno::IO) {
        Fault::DamagedFiles(text)
    } else {
        Fault::Backend(text)
    }
}

fn verify_table(path: &Path) -> Result<(), Fault> {
    let name = CString::new(path.as_os_str().as_bytes())
        .map_err(|error| Fault::Backend(format!("{}: {error}", path.display())))?;
    // SAFETY: `name` outlives the call. A result is a string from `malloc`, which is copied before
    // it is freed.
    let text = unsafe {
        let error = sternpost_verify_table(name.as_ptr());
        if error.is_null() {
            return Ok(());
        }
        let text = CStr::from_ptr(error).to_string_lossy().into_owned();
        librocksdb_sys::rocksdb_free(error.cast());
        text
    };
    Err(fault_of_text(path, text))
}

/// Verifies a blob file of this many `bytes`.
fn verify_blobs(mut file: impl BufRead, bytes: u64) -> io::Result<()> {
    let header: [u8; BLOB_HEADER_BYTES] = take(&mut file)?;
    require(header.starts_with(&BLOB_START), "header", 0)?;
    let mut offset = BLOB_HEADER_BYTES as u64;
    while bytes.saturating_sub(offset) > BLOB_FOOTER_BYTES as u64 {
        let header: [u8; RECORD_HEADER_BYTES] = take(&mut file)?;
        require(ends_with_checksum(&header[..28]), "record header", offset)?;
        let lengths = header[..16].as_chunks().0.iter();
        let length = lengths.fold(0, |sum: u64, it| {
            sum.saturating_add(u64::from_le_bytes(*it))
        });
        let crc = checksum_of_next(&mut file, length)?;
        require(header[28..] == masked(crc), "record", offset)?;
        offset += RECORD_HEADER_BYTES as u64 + length;
    }
    let footer: [u8; BLOB_FOOTER_BYTES] = take(&mut file)?;
    require(ends_with_checksum(&footer), "footer", offset)
}

fn take<const BYTES: usize>(file: &mut impl BufRead) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    file.read_exact(&mut bytes).map(|()| bytes)
}

fn checksum_of_next(file: &mut impl BufRead, mut bytes: u64) -> io::Result<u32> {
    let mut crc = 0;
    while bytes > 0 {
        let buffer = file.fill_buf()?;
        let count = bytes.min(buffer.len() as u64);
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        crc = crc32c::crc32c_append(crc, &buffer[..count as usize]);
        file.consume(count as usize);
        bytes -= count;
    }
    Ok(crc)
}

fn ends_with_checksum(bytes: &[u8]) -> bool {
    let parts = bytes.split_last_chunk();
    parts.is_some_and(|(covered, stored)| *stored == masked(crc32c::crc32c(covered)))
}

/// A CRC-32C in the form in which RocksDB stores it.
fn masked(crc: u32) -> [u8; 4] {
    crc.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}

fn require(is_intact: bool, part: &str, offset: u64) -> io::Result<()> {
    if is_intact {
        Ok(())
    } else {
        Err(io::Error::new(
            ErrorKind::InvalidData,
            format!("the {part} at offset {offset} is damaged"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Store, noise, text};
    use proptest::prelude::*;
    use std::{fs, path::PathBuf};

    /// A table's footer is mostly padding.
    const TABLE_FOOTER_BYTES: usize = 53;

    #[test]
    fn an_error_of_the_disk_is_damage_but_a_lack_of_descriptors_is_not() {
        let fault = |errno: Errno| read_fault(Path::new("1.blob"), &errno.into());
        assert!(matches!(fault(Errno::IO), Fault::DamagedFiles(_)));
        assert!(matches!(fault(Errno::MFILE), Fault::Backend(_)));
    }

    /// The files of a checkpoint in `dir` that have this extension.
    fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
        let mut store = Store::rocks();
        for number in 0..60 {
            store.put(&format!("small-{number}"), "value");
        }
        for number in 0..2 {
            store.put(&format!("large-{number}"), &text(&noise(3000, number)));
        }
        let dir = dir.join("checkpoint");
        let checkpoint = store.machine.flusher().checkpoint(&dir).unwrap();
        let paths = checkpoint.files.iter().map(|file| dir.join(&file.name));
        let paths: Vec<_> = paths
            .filter(|path| path.extension().is_some_and(|it| it == extension))
            .collect();
        assert!(!paths.is_empty());
        paths
    }

    fn assert_detected(path: &Path, damaged: &[u8], what: &str) {
        fs::write(path, damaged).unwrap();
        match verify_file(path) {
            Err(Fault::DamagedFiles(text)) if text.contains(path.to_str().unwrap()) => {}
            other => panic!("{what} of {}: {other:?}", path.display()),
        }
    }

    fn assert_flips_are_detected(path: &Path, intact: &[u8], offsets: impl Iterator<Item = usize>) {
        verify_file(path).unwrap();
        for offset in offsets {
            let mut damaged = intact.to_vec();
            damaged[offset] ^= 1;
            assert_detected(path, &damaged, &format!("byte {offset}"));
        }
        assert_detected(path, &intact[..intact.len() - 1], "the end");
        assert_detected(path, &[], "the content");
    }

    /// The step is smaller than any block, such as a partition of a filter.
    #[test]
    fn damage_in_any_block_of_a_table_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        for path in files(dir.path(), "sst") {
            let intact = fs::read(&path).unwrap();
            let offsets = (0..intact.len() - TABLE_FOOTER_BYTES).step_by(13);
            assert_flips_are_detected(&path, &intact, offsets);
        }
    }

    #[test]
    fn damage_in_any_record_of_a_blob_file_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        for path in files(dir.path(), "blob") {
            let intact = fs::read(&path).unwrap();
            let offsets = (0..BLOB_START.len()).chain((BLOB_HEADER_BYTES..intact.len()).step_by(4));
            assert_flips_are_detected(&path, &intact, offsets);
        }
    }

    #[test]
    fn a_file_that_can_not_be_opened_is_not_damaged() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["000001.sst", "000002.blob"] {
            let fault = verify_file(&dir.path().join(name)).unwrap_err();
            assert!(matches!(fault, Fault::Backend(_)), "{fault}");
        }
    }

    proptest! {
        #[test]
        fn a_record_with_any_lengths_and_content_is_refused(
            lengths in prop::array::uniform2(prop_oneof![0..40u64, any::<u64>(), Just(u64::MAX)]),
            rest in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let mut file = BLOB_START.to_vec();
            file.resize(BLOB_HEADER_BYTES, 0);
            let header = [lengths[0], lengths[1], 0].map(u64::to_le_bytes).concat();
            file.extend([&header[..], &masked(crc32c::crc32c(&header)), &rest].concat());
            prop_assert!(verify_blobs(&file[..], file.len() as u64).is_err());
        }
    }
}
