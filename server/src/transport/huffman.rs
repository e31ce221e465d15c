//! Decoder for the Huffman code of HPACK strings (RFC 7541, appendix B).
//!
//! The code is canonical: codes of the same length are assigned in ascending byte order, so a table
//! of lengths defines the whole code.

const LENGTH_MAX: usize = 30;

/// Length of each byte's code, in bits.
#[rustfmt::skip]
const LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

/// For each code length, holds the lowest code and the position of that code's byte in [`BYTES`].
const FIRST: [(u32, usize); LENGTH_MAX + 2] = sorted().0;
/// All bytes in the order of their codes.
const BYTES: [u8; 256] = sorted().1;

const fn sorted() -> ([(u32, usize); LENGTH_MAX + 2], [u8; 256]) {
    let (mut first, mut bytes) = ([(0, 0); LENGTH_MAX + 2], [0; 256]);
    let (mut length, mut code, mut count) = (1, 0, 0);
    while length <= LENGTH_MAX {
        first[length] = (code, count);
        let mut byte = 0;
        while byte < LENGTHS.len() {
            if LENGTHS[byte] as usize == length {
                bytes[count] = byte as u8;
                (code, count) = (code + 1, count + 1);
            }
            byte += 1;
        }
        (length, code) = (length + 1, code << 1);
    }
    first[length] = (code, count);
    (first, bytes)
}

/// Decodes a string; `None` if it is malformed.
pub fn decode(string: &[u8]) -> Option<Vec<u8>> {
    let mut decoded = Vec::new();
    let (mut code, mut length) = (0, 0);
    for bit in (0..string.len() * 8).map(|bit| (string[bit / 8] >> (7 - bit % 8)) & 1) {
        (code, length) = ((code << 1) | u32::from(bit), length + 1);
        if length > LENGTH_MAX {
            return None;
        }
        let ((first, start), (_, end)) = (FIRST[length], FIRST[length + 1]);
        let place = start + code.checked_sub(first)? as usize;
        if place < end {
            decoded.push(BYTES[place]);
            (code, length) = (0, 0);
        }
    }
    // The last byte is padded with ones.
    (length < 8 && code + 1 == 1 << length).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huffman_code_is_that_of_the_rfc() {
        // Appendices C.4 and C.6.
        for (text, code) in [
            ("www.example.com", &b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"[..]),
            ("custom-value", b"\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf"),
            (
                "Mon, 21 Oct 2013 20:13:21 GMT",
                b"\xd0\x7a\xbe\x94\x10\x54\xd4\x44\xa8\x20\x05\x95\x04\x0b\x81\x66\xe0\x82\xa6\x2d\x1b\xff",
            ),
            (":authority", b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f"),
        ] {
            assert_eq!(decode(code).unwrap(), text.as_bytes());
        }
        // Three invalid strings: one has too much padding, one is padded with zeros, and one
        // contains the end-of-string code.
        for wrong in [&b"\xff"[..], b"\xf1\xe3\xc2\x00", b"\xff\xff\xff\xff"] {
            assert_eq!(decode(wrong), None);
        }
    }
}
