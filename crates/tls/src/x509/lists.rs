//! Lists of any values. The library's types for names silently drop all that follows an empty list,
//! which could be a constraint or the user's name.

use x509_parser::asn1_rs::{Any, FromDer as _, Tag};

/// The values inside a value.
pub fn inside<'a>(value: &Any<'a>) -> Option<Vec<Any<'a>>> {
    let (mut rest, mut found) = (value.data, Vec::new());
    while !rest.is_empty() {
        let (after, value) = Any::from_der(rest).ok()?;
        found.push(value);
        rest = after;
    }
    Some(found)
}

/// The values of an encoded sequence.
pub fn sequence(encoded: &[u8]) -> Option<Vec<Any<'_>>> {
    let (_, value) = Any::from_der(encoded).ok()?;
    inside(&value).filter(|_| value.tag() == Tag::Sequence)
}
