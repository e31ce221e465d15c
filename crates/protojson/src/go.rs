//! Reproduces the error messages of Go's JSON packages.

use std::fmt::Write as _;

/// An error message that says why the JSON is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonError(pub String);

impl JsonError {
    /// The error that `encoding/json` reports for an unexpected byte.
    pub fn of_byte(byte: u8, context: &str) -> Self {
        let shown = match byte {
            b'\'' => "\\'".to_owned(),
            b'"' => "\"".to_owned(),
            _ => escaped(&char::from(byte).to_string()),
        };
        Self(format!("invalid character '{shown}' {context}"))
    }

    /// The error that `encoding/json` reports if the input ends in the middle of a value.
    pub fn of_end() -> Self {
        Self("unexpected EOF".to_owned())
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
    fn bytes_are_shown_as_go_shows_them() {
        let shown = |byte| JsonError::of_byte(byte, "here").0;
        assert_eq!(shown(b'x'), "invalid character 'x' here");
        assert_eq!(shown(b'\''), r"invalid character '\'' here");
        assert_eq!(shown(b'"'), "invalid character '\"' here");
        assert_eq!(shown(b'\\'), r"invalid character '\\' here");
        assert_eq!(shown(b'\n'), r"invalid character '\n' here");
        assert_eq!(shown(0), r"invalid character '\x00' here");
        assert_eq!(shown(0x85), r"invalid character '\u0085' here");
        assert_eq!(shown(0xe9), "invalid character 'é' here");
        assert_eq!(quoted("a\"b"), r#""a\"b""#);
    }
}
