//! Finds the end of a JSON value that arrives in pieces, and checks its syntax.

use super::go::JsonError;

/// Maximum nesting of objects and arrays, as in Go.
const DEPTH_MAX: usize = 10_000;

/// The result of scanning a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanResult {
    /// The value is complete. It ends after this many bytes of the piece.
    End(usize),
    /// The value continues after the piece.
    Incomplete,
}

/// Scans one value.
#[derive(Default)]
pub struct Scanner {
    state: ScanState,
    /// The objects and arrays that enclose the current position.
    open: Vec<OpenContainer>,
}

/// The state of the scanner: the part of the syntax that the next byte belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ScanState {
    #[default]
    Value,
    ValueOrEnd,
    Name,
    NameOrEnd,
    /// After a value or a field name.
    After,
    Text,
    Escape,
    /// In a `\uXXXX` escape, with this many digits left.
    Hex(u8),
    /// In `true`, `false` or `null`, with these letters left.
    Literal(&'static [u8]),
    Minus,
    Zero,
    Digits,
    Point,
    Fraction,
    Exponent,
    ExponentSign,
    ExponentDigits,
}

impl ScanState {
    fn may_end_number(self) -> bool {
        matches!(
            self,
            Self::Zero | Self::Digits | Self::Fraction | Self::ExponentDigits
        )
    }
}

/// An object or array whose end has not been reached.
#[derive(Clone, Copy)]
enum OpenContainer {
    /// An object in which the scanner is at a field's name.
    Name,
    /// An object in which the scanner is at a field's value.
    Member,
    Array,
}

/// The position of a byte relative to the end of the value.
enum Step {
    Inside,
    /// The byte is the last one of the value.
    Last,
    /// The value ended before this byte.
    AfterEnd,
}

impl Scanner {
    /// Scans the next piece.
    pub fn find_end(&mut self, piece: &[u8]) -> Result<ScanResult, JsonError> {
        let mut at = 0;
        while at < piece.len() {
            if self.state == ScanState::Text {
                // Fast path for long strings, which rarely contain special characters.
                at += plain(&piece[at..]);
                if at == piece.len() {
                    break;
                }
            }
            match self.step(piece[at])? {
                Step::Inside => at += 1,
                Step::Last => return Ok(ScanResult::End(at + 1)),
                Step::AfterEnd => return Ok(ScanResult::End(at)),
            }
        }
        Ok(ScanResult::Incomplete)
    }

    /// Whether the scanner has seen only whitespace so far.
    pub fn is_before(&self) -> bool {
        self.state == ScanState::Value && self.open.is_empty()
    }

    /// Whether the value is complete if the text ends here. Only a number needs this check: it has
    /// no closing delimiter.
    pub fn is_complete_at_eof(&self) -> bool {
        self.state.may_end_number() && self.open.is_empty()
    }

    fn step(&mut self, byte: u8) -> Result<Step, JsonError> {
        self.state = match (self.state, byte) {
            (
                ScanState::Value
                | ScanState::ValueOrEnd
                | ScanState::Name
                | ScanState::NameOrEnd
                | ScanState::After,
                b' ' | b'\t' | b'\r' | b'\n',
            ) => self.state,
            (ScanState::ValueOrEnd, b']') | (ScanState::NameOrEnd, b'}') => return Ok(self.close()),
            (ScanState::Value | ScanState::ValueOrEnd, _) => self.begin(byte)?,
            (ScanState::Name | ScanState::NameOrEnd, b'"') => ScanState::Text,
            (ScanState::After, _) => return self.after(byte),
            (ScanState::Text, b'"') => return Ok(self.ended()),
            (ScanState::Text, b'\\') => ScanState::Escape,
            (ScanState::Text, b' '..) => ScanState::Text,
            (ScanState::Escape, b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"') => {
                ScanState::Text
            }
            (ScanState::Escape, b'u') => ScanState::Hex(4),
            (ScanState::Hex(1), b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => ScanState::Text,
            (ScanState::Hex(n), b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => ScanState::Hex(n - 1),
            (ScanState::Literal(&[last]), _) if byte == last => return Ok(self.ended()),
            (ScanState::Literal([next, rest @ ..]), _) if byte == *next => ScanState::Literal(rest),
            (ScanState::Minus, b'0') => ScanState::Zero,
            (ScanState::Minus, b'1'..=b'9') | (ScanState::Digits, b'0'..=b'9') => ScanState::Digits,
            (ScanState::Zero | ScanState::Digits, b'.') => ScanState::Point,
            (ScanState::Point | ScanState::Fraction, b'0'..=b'9') => ScanState::Fraction,
            (ScanState::Zero | ScanState::Digits | ScanState::Fraction, b'e' | b'E') => {
                ScanState::Exponent
            }
            (ScanState::Exponent, b'+' | b'-') => ScanState::ExponentSign,
            (
                ScanState::Exponent | ScanState::ExponentSign | ScanState::ExponentDigits,
                b'0'..=b'9',
            ) => ScanState::ExponentDigits,
            (state, _) if state.may_end_number() && self.open.is_empty() => {
                return Ok(Step::AfterEnd);
            }
            (state, _) if state.may_end_number() => {
                self.state = ScanState::After;
                return self.step(byte);
            }
            _ => return Err(JsonError::of_byte(byte)),
        };
        Ok(Step::Inside)
    }

    fn begin(&mut self, byte: u8) -> Result<ScanState, JsonError> {
        Ok(match byte {
            b'{' => self.open(OpenContainer::Name, ScanState::NameOrEnd)?,
            b'[' => self.open(OpenContainer::Array, ScanState::ValueOrEnd)?,
            b'"' => ScanState::Text,
            b'-' => ScanState::Minus,
            b'0' => ScanState::Zero,
            b'1'..=b'9' => ScanState::Digits,
            b't' => ScanState::Literal(b"rue"),
            b'f' => ScanState::Literal(b"alse"),
            b'n' => ScanState::Literal(b"ull"),
            _ => return Err(JsonError::of_byte(byte)),
        })
    }

    fn open(&mut self, what: OpenContainer, next: ScanState) -> Result<ScanState, JsonError> {
        if self.open.len() == DEPTH_MAX {
            return Err(JsonError(format!(
                "invalid JSON: nested more than {DEPTH_MAX} deep"
            )));
        }
        self.open.push(what);
        Ok(next)
    }

    fn close(&mut self) -> Step {
        self.open.pop();
        self.ended()
    }

    /// Called at the end of a value or a field name.
    fn ended(&mut self) -> Step {
        self.state = ScanState::After;
        if self.open.is_empty() {
            Step::Last
        } else {
            Step::Inside
        }
    }

    fn after(&mut self, byte: u8) -> Result<Step, JsonError> {
        let Some(around) = self.open.last_mut() else {
            return Ok(Step::AfterEnd);
        };
        (*around, self.state) = match (*around, byte) {
            (OpenContainer::Name, b':') => (OpenContainer::Member, ScanState::Value),
            (OpenContainer::Member, b',') => (OpenContainer::Name, ScanState::Name),
            (OpenContainer::Array, b',') => (OpenContainer::Array, ScanState::Value),
            (OpenContainer::Member, b'}') | (OpenContainer::Array, b']') => return Ok(self.close()),
            _ => return Err(JsonError::of_byte(byte)),
        };
        Ok(Step::Inside)
    }
}

/// Returns the number of bytes before the first quote, backslash or control character.
fn plain(text: &[u8]) -> usize {
    let special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..b' ');
    text.iter().position(special).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans a text twice, first as one piece and then byte by byte, and compares the results.
    fn end(text: &str) -> Result<ScanResult, String> {
        let whole = Scanner::default().find_end(text.as_bytes());
        let mut scanner = Scanner::default();
        let mut single = Ok(ScanResult::Incomplete);
        for (at, byte) in text.bytes().enumerate() {
            match scanner.find_end(&[byte]) {
                Ok(ScanResult::Incomplete) => {}
                Ok(ScanResult::End(taken)) => {
                    single = Ok(ScanResult::End(at + taken));
                    break;
                }
                refused => {
                    single = refused;
                    break;
                }
            }
        }
        assert_eq!(whole, single, "{text}");
        whole.map_err(|refusal| refusal.0)
    }

    #[test]
    fn the_end_of_a_value_is_found() {
        for (text, length) in [
            (r#" {"a":[1,{}],"b":"}\"\u00e9"} x"#, 29),
            ("[]]", 2),
            ("{}{}", 2),
            ("\"a\"b", 3),
            ("-1.5e+3,", 7),
            ("0 1", 1),
            ("true", 4),
        ] {
            assert_eq!(end(text), Ok(ScanResult::End(length)), "{text}");
        }
        for text in ["", " \n", "{\"a\":", "12", "\"a", "tru", "[1"] {
            assert_eq!(end(text), Ok(ScanResult::Incomplete), "{text}");
        }
        let mut number = Scanner::default();
        assert!(number.is_before() && !number.is_complete_at_eof());
        number.find_end(b" 12").unwrap();
        assert!(number.is_complete_at_eof() && !number.is_before());
    }

    #[test]
    fn a_syntax_error_names_the_first_wrong_byte() {
        for text in [
            "x",
            "{,",
            "{\"a\",",
            "{\"a\":1 2",
            "[1}",
            "\"\n",
            r#""\x"#,
            r#""\u00g"#,
            "ni",
            "nulL",
            "-a",
            "1.a",
            "1ea",
            "[01",
        ] {
            let wrong = text.as_bytes()[text.len() - 1].escape_ascii();
            let refusal = format!("invalid JSON: unexpected '{wrong}'");
            assert_eq!(end(text), Err(refusal), "{text}");
        }
        let deep = "[".repeat(DEPTH_MAX + 1);
        let refusal = "invalid JSON: nested more than 10000 deep";
        assert_eq!(end(&deep), Err(refusal.to_owned()));
    }
}
