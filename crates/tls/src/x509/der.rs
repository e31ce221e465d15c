//! A parser for DER values, as strict as Go's: each value has exactly one encoding, lengths are
//! definite and minimal, and tag numbers are below 31.
//!
//! Functions return `None` for malformed bytes. They never allocate or panic.

/// Universal tags that certificates use.
pub mod tag {
    /// BOOLEAN.
    pub const BOOLEAN: u8 = 0x01;
    /// INTEGER.
    pub const INTEGER: u8 = 0x02;
    /// BIT STRING.
    pub const BIT_STRING: u8 = 0x03;
    /// OCTET STRING.
    pub const OCTET_STRING: u8 = 0x04;
    /// OBJECT IDENTIFIER.
    pub const OID: u8 = 0x06;
    /// SEQUENCE.
    pub const SEQUENCE: u8 = 0x30;
    /// SET.
    pub const SET: u8 = 0x31;

    /// The context-specific tag `[number]` in constructed form, which wraps other values.
    pub const fn explicit(number: u8) -> u8 {
        0xa0 | number
    }

    /// The context-specific tag `[number]` in primitive form, which replaces a universal tag.
    pub const fn implicit(number: u8) -> u8 {
        0x80 | number
    }
}

/// Maximum number of bytes that encode a length.
const LENGTH_BYTES_MAX: usize = 4;

/// The bytes that haven't been parsed yet.
#[derive(Clone, Copy, Debug)]
pub struct Der<'a>(&'a [u8]);

/// A parsed value.
#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    /// The tag.
    pub tag: u8,
    /// The bytes including tag and length.
    pub whole: &'a [u8],
    /// The bytes after tag and length.
    pub contents: Der<'a>,
}

impl<'a> Der<'a> {
    /// Starts at the first byte.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The remaining bytes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Whether all bytes were parsed.
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Whether the next value has this tag.
    pub fn is_next(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Parses the next value of any type.
    pub fn value(&mut self) -> Option<Value<'a>> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        if tag & 0x1f == 0x1f {
            return None;
        }
        let (length, header) = match usize::from(first) {
            short @ 0..0x80 => (short, 2),
            long => {
                let bytes = rest.get(..long - 0x80)?;
                // In the long form, a length is minimal if its first byte isn't 0. A one-byte
                // length must also be 128 or more, since smaller lengths use the short form.
                if bytes.len() > LENGTH_BYTES_MAX || matches!(bytes, [] | [0, ..] | [0..0x80]) {
                    return None;
                }
                let length = bytes
                    .iter()
                    .fold(0, |sum, byte| sum << 8 | u64::from(*byte));
                (usize::try_from(length).ok()?, 2 + bytes.len())
            }
        };
        let (whole, rest) = self.0.split_at_checked(header.checked_add(length)?)?;
        self.0 = rest;
        let contents = Self(&whole[header..]);
        Some(Value {
            tag,
            whole,
            contents,
        })
    }

    /// Parses the next value, which must have this tag.
    pub fn typed(&mut self, tag: u8) -> Option<Value<'a>> {
        let is_next = self.is_next(tag);
        is_next.then(|| self.value()).flatten()
    }

    /// The contents of the next value, which must have this tag.
    pub fn read(&mut self, tag: u8) -> Option<Self> {
        self.typed(tag).map(|value| value.contents)
    }

    /// The contents of the next value, if it has this tag. Returns `Some(None)` if no value with
    /// this tag is next.
    #[expect(clippy::option_option, reason = "malformed and absent differ")]
    pub fn optional(&mut self, tag: u8) -> Option<Option<Self>> {
        match self.is_next(tag) {
            true => self.read(tag).map(Some),
            false => Some(None),
        }
    }

    /// The bytes of an integer in two's complement, with minimal length.
    pub fn integer(&mut self, tag: u8) -> Option<&'a [u8]> {
        let bytes = self.read(tag)?.0;
        let is_minimal = match bytes {
            [] => false,
            [0, second, ..] => second & 0x80 != 0,
            [0xff, second, ..] => second & 0x80 == 0,
            _ => true,
        };
        is_minimal.then_some(bytes)
    }

    /// An integer that fits into 64 bits.
    pub fn small_integer(&mut self, tag: u8) -> Option<i64> {
        let bytes = self.integer(tag)?;
        let sign = if bytes[0] & 0x80 == 0 { 0 } else { -1 };
        let fold = |sum, byte: &u8| sum << 8 | i64::from(*byte);
        (bytes.len() <= size_of::<i64>()).then(|| bytes.iter().fold(sign, fold))
    }

    /// A boolean. DER allows only one encoding of `true`.
    pub fn boolean(&mut self) -> Option<bool> {
        match self.read(tag::BOOLEAN)?.0 {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// The bytes of a bit string. Its unused bits must be 0.
    pub fn bits(&mut self) -> Option<&'a [u8]> {
        let (&unused, bytes) = self.read(tag::BIT_STRING)?.0.split_first()?;
        let is_clear = match bytes.last() {
            Some(last) => unused <= 7 && last & ((1 << unused) - 1) == 0,
            None => unused == 0,
        };
        is_clear.then_some(bytes)
    }

    /// An object identifier. As in Go, its components must fit into 31 bits.
    pub fn oid(&mut self) -> Option<&'a [u8]> {
        let bytes = self.read(tag::OID)?.0;
        let numbers = bytes.split_inclusive(|byte| byte & 0x80 == 0);
        let fits = |number: &[u8]| {
            let is_short = number.len() < 5 || number.len() == 5 && number[0] & 0x7f < 0x08;
            is_short && number[0] != 0x80
        };
        let is_whole = bytes.last().is_some_and(|last| last & 0x80 == 0);
        (is_whole && numbers.clone().all(fits)).then_some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_have_one_encoding() {
        let long = [&[4, 0x81, 0x80][..], &[7; 128]].concat();
        let value = Der::new(&long).value().unwrap();
        assert_eq!((value.tag, value.contents.bytes().len()), (4, 128));
        let table: [&[u8]; 8] = [
            &[],
            &[4],
            &[4, 2, 0],
            &[4, 0x80, 0, 0],
            &[4, 0x81, 1, 0],
            &[4, 0x82, 0, 0x80],
            &[0x1f, 1, 0],
            &[4, 0x85, 1, 0, 0, 0, 0],
        ];
        for malformed in table {
            assert!(Der::new(malformed).value().is_none(), "{malformed:?}");
        }
    }

    #[test]
    fn numbers_are_minimal_and_signed() {
        let read = |bytes: &[u8]| Der::new(bytes).small_integer(tag::INTEGER);
        assert_eq!(read(&[2, 1, 0x7f]), Some(127));
        assert_eq!(read(&[2, 2, 0, 0x80]), Some(128));
        assert_eq!(read(&[2, 1, 0x80]), Some(-128));
        for malformed in [&[2, 0][..], &[2, 2, 0, 1], &[2, 2, 0xff, 0x80], &[2, 9]] {
            assert_eq!(read(malformed), None, "{malformed:?}");
        }
        assert_eq!(read(&[2, 9, 1, 0, 0, 0, 0, 0, 0, 0, 0]), None);
    }

    #[test]
    fn identifiers_have_numbers_of_31_bits() {
        let read = |bytes: &[u8]| Der::new(bytes).oid().is_some();
        assert!(read(&[6, 3, 0x55, 0x1d, 0x0f]));
        assert!(read(&[6, 6, 0x55, 0x87, 0xff, 0xff, 0xff, 0x7f]));
        assert!(!read(&[6, 6, 0x55, 0x88, 0x80, 0x80, 0x80, 0]));
        assert!(!read(&[6, 0]));
        assert!(!read(&[6, 2, 0x55, 0x80]));
        assert!(!read(&[6, 3, 0x55, 0x80, 1]));
    }

    #[test]
    fn unused_bits_are_clear() {
        assert_eq!(Der::new(&[3, 2, 5, 0xa0]).bits(), Some(&[0xa0][..]));
        for malformed in [&[3, 0][..], &[3, 1, 1], &[3, 2, 5, 0xb0], &[3, 2, 8, 0]] {
            assert_eq!(Der::new(malformed).bits(), None, "{malformed:?}");
        }
    }
}
