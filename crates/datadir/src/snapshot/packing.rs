//! Recognises the forms of a snapshot that no command reads, so that an error can name the command
//! that unpacks the file instead of calling it damaged. The crate `infer` knows neither zlib nor base64,
//! so a restore would pass over such a snapshot.

use super::frames::Codec;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::{fs::File, os::unix::fs::FileExt as _, path::Path};

/// This much of a file shows its format.
pub(super) const HEAD_BYTES: usize = 512;
/// The offset and the value of bbolt's magic number.
const BOLT_MAGIC: (usize, &[u8]) = (16, &0xED0C_DAED_u32.to_le_bytes());
pub(super) const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
/// This many characters of base64 hold any magic number but tar's. No tool wraps its lines earlier.
const BASE64_CHARS: usize = 48;
const SCAN_BYTES: usize = 64 << 10;

/// The offset and the value of a magic number, the format, and the command that unpacks it.
const FORMATS: [(usize, &[u8], &str, &str); 10] = [
    (257, b"ustar", "a tar archive", "tar -xf FILE"),
    (
        0,
        b"\xfd7zXZ\0",
        "compressed with xz",
        "xz -d <FILE >backup.db",
    ),
    (
        0,
        b"BZh",
        "compressed with bzip2",
        "bzip2 -d <FILE >backup.db",
    ),
    (
        0,
        b"\x04\x22\x4d\x18",
        "compressed with lz4",
        "lz4 -d <FILE >backup.db",
    ),
    (
        0,
        b"\x02\x21\x4c\x18",
        "compressed with lz4",
        "lz4 -d <FILE >backup.db",
    ),
    (
        0,
        b"\x78\x9c",
        "compressed with zlib",
        "pigz -dz <FILE >backup.db",
    ),
    (
        0,
        b"\x78\xda",
        "compressed with zlib",
        "pigz -dz <FILE >backup.db",
    ),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive", "7z x FILE"),
    (
        0,
        b"age-",
        "encrypted with age",
        "age -d -i KEY <FILE >backup.db",
    ),
    (
        0,
        b"-----BEGIN AGE ",
        "encrypted with age, and armored",
        "age -d -i KEY <FILE >backup.db",
    ),
];

/// A file that has to be unpacked first. It may well be intact.
#[derive(Debug, thiserror::Error)]
#[error("{format}: unpack it with `{command}`")]
pub(super) struct Packed {
    format: &'static str,
    command: &'static str,
}

impl Packed {
    /// The format of the file that begins with `head`.
    pub(super) fn of(head: &[u8]) -> Option<Self> {
        let base64 = Self {
            format: "encoded in base64",
            command: "base64 -di <FILE >backup.db",
        };
        Self::by_magic(head).or(is_base64(head).then_some(base64))
    }

    fn by_magic(head: &[u8]) -> Option<Self> {
        let mut formats = FORMATS.into_iter().filter(|_| !is_bolt(head));
        let (_, _, format, command) = formats.find(|(at, magic, ..)| has(head, (*at, magic)))?;
        Some(Self { format, command })
    }

    /// Recognises a snapshot or a compressed file that has a carriage return before each line feed.
    /// A terminal, such as that of `kubectl exec -t`, adds them. A small intact file can look like
    /// that by chance, so this only explains why a file is unusable.
    pub(super) fn with_crlf(file: &File) -> Option<Self> {
        let mut buffer = vec![0; SCAN_BYTES];
        let (mut offset, mut previous, mut has_lines) = (0, 0, false);
        loop {
            let read = file.read_at(&mut buffer, offset).ok()?;
            if offset == 0 && !is_readable(&buffer[..read]) {
                return None;
            }
            if read == 0 {
                return has_lines.then_some(Self {
                    format: "a copy whose line ends were changed to CRLF",
                    command: r"LC_ALL=C sed 's/\r$//' <FILE >backup.db",
                });
            }
            for &byte in &buffer[..read] {
                if byte == b'\n' && previous != b'\r' {
                    return None;
                }
                (previous, has_lines) = (byte, has_lines || byte == b'\n');
            }
            offset += read as u64;
        }
    }
}

/// Whether a file begins like a snapshot in any form, or can't be read.
pub(crate) fn may_be_snapshot(path: &Path) -> bool {
    let mut head = [0; HEAD_BYTES];
    let read = File::open(path).and_then(|file| file.read_at(&mut head, 0));
    read.is_err() || is_readable(&head) || Packed::of(&head).is_some()
}

/// Whether a file begins like a snapshot.
pub(super) fn is_bolt(head: &[u8]) -> bool {
    has(head, BOLT_MAGIC)
}

fn is_readable(head: &[u8]) -> bool {
    is_bolt(head) || Codec::of(head).is_some() || head.starts_with(ZIP_MAGIC)
}

fn has(head: &[u8], (offset, magic): (usize, &[u8])) -> bool {
    head.get(offset..).is_some_and(|it| it.starts_with(magic))
}

fn is_base64(head: &[u8]) -> bool {
    let decoded = head
        .get(..BASE64_CHARS)
        .and_then(|it| STANDARD.decode(it).ok());
    decoded.is_some_and(|it| is_readable(&it) || Packed::by_magic(&it).is_some())
}
