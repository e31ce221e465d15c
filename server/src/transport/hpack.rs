//! Repairs `:authority` in HPACK header blocks (RFC 7541).
//!
//! h2 resets every stream whose `:authority` isn't a valid URI authority. gRPC doesn't use the
//! value, and official clients send invalid values: a socket path, a list of addresses or
//! `#initially=[...]`. [`repair`] replaces a value that h2 would reject and leaves the rest of the
//! block unchanged.
//!
//! The repair doesn't need to track the dynamic table. The new value has the same decoded length as
//! the old one, so both take the same space in the table, and h2's table evicts the same entries as
//! the client's.

use super::huffman;
use http::uri::Authority;
use std::{borrow::Cow, ops::Range};

const AUTHORITY: &[u8] = b":authority";
/// `:authority` in Huffman code.
const AUTHORITY_HUFFMAN: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";

/// Index of `:authority` with an empty value in the static table.
const AUTHORITY_INDEX: usize = 1;
/// Indexes of the regular fields in the static table. No pseudo-header may follow a regular field.
const REGULAR: Range<usize> = 15..62;

/// Longer values pass unchanged: decoding them takes time, and no real client lists that many
/// addresses.
const VALUE_MAX_BYTES: usize = 4 << 10;

/// Returns the header block with its `:authority` repaired, or `None` if nothing needs to change.
pub fn repair(block: &[u8]) -> Option<Vec<u8>> {
    let mut reader = BlockReader { block, at: 0 };
    loop {
        if let Some((value, new)) = reader.authority()? {
            return Some([&block[..value.start], &new, &block[value.end..]].concat());
        }
    }
}

/// Bytes of the block to replace, and their replacement.
type Replacement = (Range<usize>, Vec<u8>);

struct BlockReader<'a> {
    block: &'a [u8],
    at: usize,
}

impl<'a> BlockReader<'a> {
    /// Reads one field. Returns `Some(Some(..))` for an `:authority` that h2 would reject. Returns
    /// `Some(None)` if the search should continue. Returns `None` to end the search: when no field
    /// is left, or when the field is a valid `:authority`, a regular field, or malformed.
    fn authority(&mut self) -> Option<Option<Replacement>> {
        let start = self.at;
        let (name_bits, is_stored) = match *self.block.get(start)? {
            0x80.. => {
                let index = self.integer(7)?;
                let is_empty_authority = index == AUTHORITY_INDEX;
                let literal = || (start..self.at, vec![0x01, 0x01, b'-']);
                return (!REGULAR.contains(&index)).then(|| is_empty_authority.then(literal));
            }
            0x40.. => (6, true),
            // A size update of the dynamic table.
            0x20.. => return self.integer(5).map(|_| None),
            _ => (4, false),
        };
        let is_authority = match self.integer(name_bits)? {
            0 => self.string()?.is_authority(),
            index if REGULAR.contains(&index) => return None,
            index => index == AUTHORITY_INDEX,
        };
        let start = self.at;
        let value = self.string()?;
        if !is_authority {
            return Some(None);
        }
        let new = replacement(&value.decoded()?, is_stored)?;
        Some(Some((start..self.at, new)))
    }

    /// An integer with a prefix of `bits` bits (RFC 7541, section 5.1).
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let max = (1 << bits) - 1;
        let mut value = usize::from(self.byte()?) & max;
        if value < max {
            return Some(value);
        }
        // h2 doesn't accept longer integers either.
        for shift in [0, 7, 14, 21] {
            let byte = usize::from(self.byte()?);
            value += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<u8> {
        let byte = self.block.get(self.at).copied();
        self.at += 1;
        byte
    }

    fn string(&mut self) -> Option<Text<'a>> {
        let is_huffman = *self.block.get(self.at)? >= 0x80;
        let length = self.integer(7)?;
        let bytes = self.block.get(self.at..)?.get(..length)?;
        self.at += length;
        Some(Text { bytes, is_huffman })
    }
}

/// The encoded replacement for a value, or `None` if h2 accepts the value.
fn replacement(value: &[u8], is_stored: bool) -> Option<Vec<u8>> {
    let replaced = |byte: &u8| match byte {
        b'.' => b'.',
        byte if byte.is_ascii_alphanumeric() => *byte,
        _ => b'-',
    };
    let new = match value {
        // Keep an empty value if it is stored in the dynamic table: any valid replacement would
        // take more space there.
        [] if is_stored => return None,
        [] => b"-".to_vec(),
        value if Authority::try_from(value).is_ok() => return None,
        value => value.iter().map(replaced).collect(),
    };
    let mut string = length(new.len());
    string.extend(new);
    Some(string)
}

/// Encodes the length prefix for a string that isn't Huffman-coded.
fn length(mut rest: usize) -> Vec<u8> {
    const SHORT: usize = 0x7f;
    if rest < SHORT {
        return vec![rest as u8];
    }
    rest -= SHORT;
    let mut bytes = vec![SHORT as u8];
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

struct Text<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Text<'a> {
    fn is_authority(&self) -> bool {
        let name = if self.is_huffman {
            AUTHORITY_HUFFMAN
        } else {
            AUTHORITY
        };
        self.bytes == name
    }

    fn decoded(&self) -> Option<Cow<'a, [u8]>> {
        match self.is_huffman {
            _ if self.bytes.len() > VALUE_MAX_BYTES => None,
            true => huffman::decode(self.bytes).map(Cow::Owned),
            false => Some(Cow::Borrowed(self.bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `:method: POST` and `:scheme: http`, by their indexes.
    const BEFORE: &[u8] = b"\x83\x86";
    /// `content-type`, by its index, with an empty value.
    const AFTER: &[u8] = b"\x5f\x00";

    fn repaired(field: &[u8]) -> Option<Vec<u8>> {
        let whole = repair(&[BEFORE, field, AFTER].concat())?;
        let rest = whole.strip_prefix(BEFORE)?.strip_suffix(AFTER)?;
        Some(rest.to_vec())
    }

    #[test]
    fn invalid_authority_is_replaced_by_a_value_of_equal_length() {
        for (field, new) in [
            (
                &b"\x41\x0e#initially=[a]"[..],
                &b"\x41\x0e-initially--a-"[..],
            ),
            (b"\x01\x05/a.s\xff", b"\x01\x05-a.s-"),
            (
                b"\x40\x0a:authority\x07a:1,b:2",
                b"\x40\x0a:authority\x07a-1-b-2",
            ),
            // `/a` in Huffman code.
            (b"\x41\x82\x60\x7f", b"\x41\x02-a"),
            // Empty values that aren't stored in the dynamic table.
            (b"\x81", b"\x01\x01-"),
            (b"\x11\x00", b"\x11\x01-"),
        ] {
            let shown = field.escape_ascii().to_string();
            assert_eq!(repaired(field).as_deref(), Some(new), "{shown}");
        }
        let long = [b"\x41\x7f\xad\x01", &b"/".repeat(300)[..]].concat();
        let new = [b"\x41\x7f\xad\x01", &b"-".repeat(300)[..]].concat();
        assert_eq!(repaired(&long), Some(new));
    }

    #[test]
    fn other_fields_are_unchanged() {
        for field in [
            &b""[..],
            b"\x41\x03a:1",
            b"\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff",
            // A field other than `:authority`, and a field whose name is in the dynamic table.
            b"\x44\x02/a",
            b"\x7e\x02/a",
            // `:authority` after a regular field. h2 rejects that order anyway.
            b"\x5f\x00\x41\x02/a",
            b"\x41\x00",
            // Malformed HPACK.
            b"\x41\xff\xff\xff\xff\xff\xff",
            b"\x41\x7f",
        ] {
            let shown = field.escape_ascii().to_string();
            assert_eq!(repaired(field), None, "{shown}");
        }
    }
}
