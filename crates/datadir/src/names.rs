//! Names that are not UTF-8, which etcd 3.5 and 3.6 accept for users, roles and members.
//!
//! Sternpost stores each invalid byte as a character of Unicode's last private use area.

use bytes::Bytes;
use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};

/// The character for a byte is this number plus the byte.
const ESCAPES: u32 = 0x10_fe00;

/// Our form of a name of etcd.
pub(crate) fn from_etcd(name: &[u8]) -> String {
    let escape = |byte: &u8| char::from_u32(ESCAPES + u32::from(*byte));
    let parts = name.utf8_chunks().flat_map(|chunk| {
        let escaped = chunk.invalid().iter().filter_map(escape);
        chunk.valid().chars().chain(escaped)
    });
    parts.collect()
}

/// The name that [`from_etcd`] has converted.
pub(crate) fn to_etcd(name: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(name.len());
    for character in name.chars() {
        match escaped_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

/// Whether etcd knows this name by other bytes.
pub fn is_escaped(name: &str) -> bool {
    name.chars().any(|it| escaped_byte(it).is_some())
}

fn escaped_byte(character: char) -> Option<u8> {
    let byte = u8::try_from(u32::from(character).checked_sub(ESCAPES)?);
    byte.ok().filter(|byte| !byte.is_ascii())
}

/// Decodes a message of etcd whose strings may be invalid. Each of `paths` has the field numbers
/// that lead to such a string.
pub fn decode<T: Message + Default>(encoded: &Bytes, paths: &[&[u32]]) -> Result<T, DecodeError> {
    T::decode(encoded.clone()).or_else(|_| T::decode(&*escaped(encoded, paths)?))
}

fn escaped(mut rest: &[u8], paths: &[&[u32]]) -> Result<Vec<u8>, DecodeError> {
    let mut message = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let (field, context) = (rest, DecodeContext::default());
        let (number, kind) = encoding::decode_key(&mut rest)?;
        let below = paths.iter().filter_map(|it| it.strip_prefix(&[number]));
        let below: Vec<&[u32]> = below.collect();
        if below.is_empty() || kind != WireType::LengthDelimited {
            encoding::skip_field(kind, number, &mut rest, context)?;
            message.extend(&field[..field.len() - rest.len()]);
            continue;
        }
        let mut value = Vec::new();
        encoding::bytes::merge(kind, &mut value, &mut rest, context)?;
        let value = match below[0] {
            [] => from_etcd(&value).into_bytes(),
            _ => escaped(&value, &below)?,
        };
        encoding::bytes::encode(number, &value, &mut message);
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_names_change_and_all_come_back() {
        for name in [&b"b\xe4r"[..], b"\xff\xc3", "b\u{e4}r".as_bytes(), b""] {
            let ours = from_etcd(name);
            assert_eq!(is_escaped(&ours), str::from_utf8(name).is_err());
            assert_eq!(to_etcd(&ours), name);
        }
    }
}
