//! Recognises the forms of a snapshot that no command reads, so that an error doesn't call an intact
//! file damaged.

use super::frames::Codec;
use infer::MatcherType;
use std::{fs::File, os::unix::fs::FileExt as _, path::Path};

/// This much of a file shows its format.
pub(super) const HEAD_BYTES: usize = 512;
pub(super) const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
const BOLT_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const SCAN_BYTES: usize = 64 << 10;

/// Names the format of the file that begins with `head`, if it has to be unpacked first.
pub(super) fn packed_format(head: &[u8]) -> Option<&'static str> {
    if is_readable(head) {
        return None;
    }
    // Encrypted backups have this format, which `infer` doesn't know.
    if head.starts_with(b"age-") || head.starts_with(b"-----BEGIN AGE ") {
        return Some("age");
    }
    let archive = infer::get(head).filter(|it| it.matcher_type() == MatcherType::Archive);
    archive.map(|it| it.extension())
}

/// Whether a snapshot or a compressed file has a carriage return before each line feed. A terminal,
/// such as that of `kubectl exec -t`, adds them, and such a backup can be repaired. A small intact file
/// can look like that by chance, so this only explains why a file is unusable.
pub(super) fn has_crlf(file: &File) -> bool {
    let mut buffer = vec![0; SCAN_BYTES];
    let (mut offset, mut previous, mut has_lines) = (0, 0, false);
    while let Ok(read) = file.read_at(&mut buffer, offset) {
        if read == 0 || (offset == 0 && !is_readable(&buffer[..read])) {
            return has_lines;
        }
        for &byte in &buffer[..read] {
            if byte == b'\n' && previous != b'\r' {
                return false;
            }
            (previous, has_lines) = (byte, has_lines || byte == b'\n');
        }
        offset += read as u64;
    }
    false
}

/// Whether a file begins like a snapshot in any form, or can't be read.
pub(crate) fn may_be_snapshot(path: &Path) -> bool {
    let mut head = [0; HEAD_BYTES];
    let read = File::open(path).and_then(|file| file.read_at(&mut head, 0));
    read.is_err() || is_readable(&head) || packed_format(&head).is_some()
}

/// Whether a file begins like a snapshot.
pub(super) fn is_bolt(head: &[u8]) -> bool {
    head.get(16..20) == Some(&BOLT_MAGIC)
}

fn is_readable(head: &[u8]) -> bool {
    is_bolt(head) || Codec::of(head).is_some() || head.starts_with(ZIP_MAGIC)
}
