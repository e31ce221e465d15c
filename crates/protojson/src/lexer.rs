//! Splits a JSON value into tokens. [`super::Scanner`] has already checked the syntax, so commas
//! and colons are skipped like whitespace. Only the contents of strings can still be invalid.

use super::go::{JsonError, quoted};
use std::borrow::Cow;

/// A token with its position.
#[derive(Debug)]
pub struct Token<'a> {
    /// The kind of token, with its value.
    pub kind: Kind<'a>,
    /// The byte offset in the text.
    pub at: usize,
    /// The raw bytes of the token in the input.
    pub raw: &'a [u8],
}

/// The kind of a token, with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    /// `{`
    ObjectOpen,
    /// `}`
    ObjectClose,
    /// `[`
    ArrayOpen,
    /// `]`
    ArrayClose,
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number; [`Token::raw`] has its digits.
    Number,
    /// A string or the name of a field.
    Text(Cow<'a, str>),
}

/// Reads the tokens of a value.
pub struct Lexer<'a> {
    text: &'a [u8],
    at: usize,
}

impl<'a> Lexer<'a> {
    /// Creates a lexer for `text`, which must be a complete JSON value.
    pub fn new(text: &'a [u8]) -> Self {
        Self { text, at: 0 }
    }

    /// Returns the first byte of the next token without consuming it.
    pub fn peek(&mut self) -> Option<u8> {
        let is_between = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b',' | b':');
        let rest = &self.text[self.at..];
        self.at += rest.iter().take_while(|byte| is_between(byte)).count();
        self.text.get(self.at).copied()
    }

    /// The next token.
    pub fn next(&mut self) -> Result<Token<'a>, JsonError> {
        let first = self.peek().ok_or_else(JsonError::of_end)?;
        let at = self.at;
        let kind = match first {
            b'{' => self.take(1, Kind::ObjectOpen),
            b'}' => self.take(1, Kind::ObjectClose),
            b'[' => self.take(1, Kind::ArrayOpen),
            b']' => self.take(1, Kind::ArrayClose),
            b'n' => self.take(4, Kind::Null),
            b't' => self.take(4, Kind::Bool(true)),
            b'f' => self.take(5, Kind::Bool(false)),
            b'"' => Kind::Text(self.text()?),
            _ => {
                let is_part =
                    |byte: &&u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
                let length = self.text[at..].iter().take_while(is_part).count();
                self.take(length.max(1), Kind::Number)
            }
        };
        let raw = &self.text[at..self.at];
        Ok(Token { kind, at, raw })
    }

    /// Skips a complete value.
    pub fn skip(&mut self) -> Result<(), JsonError> {
        let mut open = 0usize;
        loop {
            match self.next()?.kind {
                Kind::ObjectOpen | Kind::ArrayOpen => open += 1,
                Kind::ObjectClose | Kind::ArrayClose => open = open.saturating_sub(1),
                _ => {}
            }
            if open == 0 {
                return Ok(());
            }
        }
    }

    /// An error with its position in the text.
    pub fn refusal(&self, at: usize, text: &str) -> JsonError {
        JsonError::of_proto(&format!("{}: {text}", self.position(at)))
    }

    /// A syntax error with its position in the text.
    pub fn syntax(&self, at: usize, text: &str) -> JsonError {
        JsonError::of_proto(&format!("syntax error {}: {text}", self.position(at)))
    }

    /// The error for a token that is not allowed at its position.
    pub fn unexpected(&self, token: &Token<'_>) -> JsonError {
        let raw = String::from_utf8_lossy(token.raw);
        self.syntax(token.at, &format!("unexpected token {raw}"))
    }

    fn position(&self, at: usize) -> String {
        let before = &self.text[..at];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let line_start = before.iter().rposition(|byte| *byte == b'\n');
        let in_line = &before[line_start.map_or(0, |newline| newline + 1)..];
        let column = String::from_utf8_lossy(in_line).chars().count() + 1;
        format!("(line {line}:{column})")
    }

    fn take(&mut self, length: usize, kind: Kind<'a>) -> Kind<'a> {
        self.at = (self.at + length).min(self.text.len());
        kind
    }

    fn text(&mut self) -> Result<Cow<'a, str>, JsonError> {
        let start = self.at;
        let mut at = start + 1;
        let mut joined = String::new();
        loop {
            let rest = &self.text[at..];
            let special = |byte: &u8| matches!(byte, b'"' | b'\\');
            let plain = rest.iter().position(special).unwrap_or(rest.len());
            let piece = str::from_utf8(&rest[..plain])
                .map_err(|_| self.syntax(start, "invalid UTF-8 in string"))?;
            at += plain;
            if self.text.get(at) != Some(&b'\\') {
                self.at = (at + 1).min(self.text.len());
                if joined.is_empty() {
                    return Ok(piece.into());
                }
                joined.push_str(piece);
                return Ok(joined.into());
            }
            joined.push_str(piece);
            let (character, length) = self.escape(start, at)?;
            joined.push(character);
            at += length;
        }
    }

    /// Decodes the escape sequence at `at`. Returns the character and the length of the sequence.
    fn escape(&self, start: usize, at: usize) -> Result<(char, usize), JsonError> {
        let simple = match self.text.get(at + 1) {
            Some(b'b') => '\x08',
            Some(b'f') => '\x0c',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => return self.unicode(start, at),
            Some(other) => char::from(*other),
            None => return Err(end()),
        };
        Ok((simple, 2))
    }

    fn unicode(&self, start: usize, at: usize) -> Result<(char, usize), JsonError> {
        let first = self.text.get(at..).and_then(hex_escape).ok_or_else(end)?;
        if let Some(character) = char::from_u32(first.into()) {
            return Ok((character, 6));
        }
        // The first half of a surrogate pair; the second half must follow.
        let next = self.text.get(at + 6..at + 12).ok_or_else(end)?;
        let pair = hex_escape(next).map(|second| char::decode_utf16([first, second]).next());
        if let Some(Some(Ok(character))) = pair {
            return Ok((character, 12));
        }
        let shown = quoted(&String::from_utf8_lossy(next));
        Err(self.syntax(start, &format!("invalid escape code {shown} in string")))
    }
}

fn end() -> JsonError {
    JsonError::of_proto("unexpected EOF")
}

/// Parses the `\uXXXX` escape at the start of `text` into a UTF-16 code unit.
fn hex_escape(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    if !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(json: &[u8]) -> Result<String, String> {
        match Lexer::new(json).next() {
            Ok(Token {
                kind: Kind::Text(text),
                ..
            }) => Ok(text.into_owned()),
            Ok(other) => panic!("{other:?}"),
            Err(refusal) => Err(refusal.0),
        }
    }

    #[test]
    fn texts_are_read_with_their_escapes() {
        assert_eq!(text(br#""plain""#).unwrap(), "plain");
        assert_eq!(
            text(br#""\"\\\/\b\f\n\r\t\u00e9x""#).unwrap(),
            "\"\\/\x08\x0c\n\r\té\u{78}"
        );
        assert_eq!(text(br#""\ud83d\ude00!""#).unwrap(), "😀!");
    }

    #[test]
    fn invalid_characters_are_reported_at_the_start_of_the_string() {
        let refused = |json: &[u8]| text(json).unwrap_err();
        let utf8 = "proto: syntax error (line 2:3): invalid UTF-8 in string";
        assert_eq!(refused(b"\n  \"\xff\""), utf8);
        let half = "proto: syntax error (line 1:1): invalid escape code \"abcdef\" in string";
        assert_eq!(refused(br#""\ud83dabcdef""#), half);
        assert_eq!(refused(br#""\ud83d""#), "proto: unexpected EOF");
    }

    #[test]
    fn whole_values_are_skipped() {
        let mut lexer = Lexer::new(br#"[{"a":[1.5,null]},true] "#);
        lexer.next().unwrap();
        lexer.skip().unwrap();
        assert_eq!(lexer.next().unwrap().kind, Kind::Bool(true));
    }
}
