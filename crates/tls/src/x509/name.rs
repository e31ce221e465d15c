//! Distinguished names: validates all strings and returns the last common name.

use super::lists::{inside, sequence};
use x509_parser::{
    asn1_rs::{Any, FromDer as _, Tag},
    oid_registry::OID_X509_COMMON_NAME,
    x509::X509Name,
};

/// All bytes of a name that was parsed from `source`. The library cuts them at an empty set.
pub fn encoded_name<'a>(name: &X509Name<'_>, source: &'a [u8]) -> Option<&'a [u8]> {
    let from = &source[source.element_offset(name.as_raw().first()?)?..];
    let (after, _) = Any::from_der(from).ok()?;
    Some(&from[..from.len() - after.len()])
}

/// The last common name, empty if there is none; `None` for a malformed name.
pub fn common_name(name: &[u8]) -> Option<String> {
    let mut found = String::new();
    for set in sequence(name)? {
        for attribute in inside(&set)? {
            let [kind, value] = inside(&attribute)?.try_into().ok()?;
            let text = text(value.tag(), value.data)?;
            if kind.oid().ok()? == OID_X509_COMMON_NAME {
                found = text;
            }
        }
    }
    Some(found)
}

fn text(tag: Tag, bytes: &[u8]) -> Option<String> {
    let is_well_formed = match tag {
        Tag::Utf8String => true,
        Tag::NumericString => bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' ')),
        Tag::PrintableString => bytes.iter().all(|byte| is_printable(*byte)),
        Tag::Ia5String => bytes.is_ascii(),
        // Decoded as Latin-1, as in Go.
        Tag::T61String => return Some(bytes.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => return two_byte_text(bytes),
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
    fn the_last_common_name_counts_also_after_an_empty_set() {
        let named = |letter| [0x31, 10, 0x30, 8, 6, 3, 0x55, 4, 3, 0x0c, 1, letter];
        let name = [&[0x30, 26][..], &named(b'a'), &[0x31, 0], &named(b'b')].concat();
        let source = [&[5, 0], &name[..], &[5, 0]].concat();
        let (_, parsed) = X509Name::from_der(&source[2..]).unwrap();
        assert_eq!(encoded_name(&parsed, &source), Some(&name[..]));
        assert_eq!(common_name(&name).as_deref(), Some("b"));
    }

    #[test]
    fn each_string_type_checks_its_character_set() {
        let table: [(Tag, &[u8], Option<&str>); 12] = [
            (Tag::Utf8String, "Jürgen".as_bytes(), Some("Jürgen")),
            (Tag::Utf8String, &[0xff], None),
            (Tag::PrintableString, b"*.a & b", Some("*.a & b")),
            (Tag::PrintableString, b"a@b", None),
            (Tag::NumericString, b"1 2", Some("1 2")),
            (Tag::NumericString, b"a", None),
            (Tag::Ia5String, b"a@b", Some("a@b")),
            (Tag::Ia5String, &[0xe4], None),
            (Tag::T61String, &[0xe4], Some("ä")),
            (Tag::BmpString, &[0, 0x61, 1, 0x7f, 0, 0], Some("aſ")),
            (Tag::BmpString, &[0xd8, 0], None),
            (Tag::OctetString, b"a", None),
        ];
        for (tag, bytes, expected) in table {
            assert_eq!(text(tag, bytes).as_deref(), expected, "{tag} {bytes:?}");
        }
    }
}
