//! Distinguished names: validates all strings and returns the last common name.

use super::der::{Der, tag};

/// 2.5.4.3.
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];

const UTF8_STRING: u8 = 0x0c;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;

/// The last common name, empty if there is none; `None` for a malformed name.
pub fn common_name(name: &[u8]) -> Option<String> {
    let mut name = Der::new(name).read(tag::SEQUENCE)?;
    let mut found = String::new();
    while !name.is_empty() {
        let mut set = name.read(tag::SET)?;
        while !set.is_empty() {
            let mut attribute = set.read(tag::SEQUENCE)?;
            let kind = attribute.oid()?;
            let value = attribute.value()?;
            let text = text(value.tag, value.contents.bytes())?;
            if kind == COMMON_NAME {
                found = text;
            }
        }
    }
    Some(found)
}

fn text(tag: u8, bytes: &[u8]) -> Option<String> {
    let is_well_formed = match tag {
        UTF8_STRING => true,
        NUMERIC_STRING => bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' ')),
        PRINTABLE_STRING => bytes.iter().all(|byte| is_printable(*byte)),
        IA5_STRING => bytes.is_ascii(),
        // Decoded as Latin-1, as in Go.
        T61_STRING => return Some(bytes.iter().map(|byte| char::from(*byte)).collect()),
        BMP_STRING => return two_byte_text(bytes),
        _ => false,
    };
    let text = is_well_formed.then(|| str::from_utf8(bytes).ok());
    text.flatten().map(str::to_owned)
}

/// The `PrintableString` character set, plus `*` and `&`. The standard doesn't allow these two
/// characters, but CAs use them.
fn is_printable(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(&byte)
}

/// Decodes UCS-2. Surrogates and noncharacters are errors.
fn two_byte_text(bytes: &[u8]) -> Option<String> {
    let (characters, []) = bytes.as_chunks::<2>() else {
        return None;
    };
    let characters = match characters {
        [rest @ .., [0, 0]] => rest,
        all => all,
    };
    let character = |bytes: &[u8; 2]| {
        let code = u16::from_be_bytes(*bytes);
        let is_none = matches!(code, 0xfdd0..=0xfdef | 0xfffe | 0xffff);
        char::from_u32(code.into()).filter(|_| !is_none)
    };
    characters.iter().map(character).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_string_type_checks_its_character_set() {
        let table: [(u8, &[u8], Option<&str>); 12] = [
            (UTF8_STRING, "Jürgen".as_bytes(), Some("Jürgen")),
            (UTF8_STRING, &[0xff], None),
            (PRINTABLE_STRING, b"*.a & b", Some("*.a & b")),
            (PRINTABLE_STRING, b"a@b", None),
            (NUMERIC_STRING, b"1 2", Some("1 2")),
            (NUMERIC_STRING, b"a", None),
            (IA5_STRING, b"a@b", Some("a@b")),
            (IA5_STRING, &[0xe4], None),
            (T61_STRING, &[0xe4], Some("ä")),
            (BMP_STRING, &[0, 0x61, 1, 0x7f, 0, 0], Some("aſ")),
            (BMP_STRING, &[0xd8, 0], None),
            (4, b"a", None),
        ];
        for (tag, bytes, expected) in table {
            assert_eq!(text(tag, bytes).as_deref(), expected, "{tag} {bytes:?}");
        }
    }
}
