//! The errors of a request. Those about its fields have the messages of Go's `protojson`. Syntax
//! errors have our own, because etcd's change with the version of Go that builds it.

use std::fmt::Write as _;

/// An error message that says why the JSON is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonError(pub String);

impl JsonError {
    /// A byte that JSON's syntax doesn't allow at its place.
    pub fn of_byte(byte: u8) -> Self {
        Self(format!(
            "invalid JSON: unexpected '{}'",
            byte.escape_ascii()
        ))
    }

    /// Input that ends in the middle of a value.
    pub fn of_end() -> Self {
        Self("invalid JSON: unexpected end".to_owned())
    }

    /// An error in the format of Go's `protojson`.
    pub fn of_proto(text: &str) -> Self {
        Self(format!("proto: {text}"))
    }
}

/// Quotes a string like Go's `%q`.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", escaped(text))
}

fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '"' | '\\' => escaped.extend(['\\', character]),
            '\x07' => escaped.push_str("\\a"),
            '\x08' => escaped.push_str("\\b"),
            '\x0c' => escaped.push_str("\\f"),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            '\x0b' => escaped.push_str("\\v"),
            '\0'..' ' | '\x7f' => put(&mut escaped, "x", 2, character),
            '\u{80}'..='\u{a0}' | '\u{ad}' => put(&mut escaped, "u", 4, character),
            _ => escaped.push(character),
        }
    }
    escaped
}

fn put(escaped: &mut String, kind: &str, digits: usize, character: char) {
    let number = u32::from(character);
    write!(escaped, "\\{kind}{number:0digits$x}").expect("writing to a String can't fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_quoted_as_go_quotes_them() {
        assert_eq!(quoted("a\"b\\\n\0\u{85}é"), r#""a\"b\\\n\x00\u0085é""#);
    }
}
