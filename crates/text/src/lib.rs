//! Reads the text files that operators provide, as editors and scripts save them.
//!
//! A file is UTF-8, or UTF-16 with a byte order mark. It is used completely or refused. An error
//! has the place, the cause and the remedy, and the caller adds the file's name. Files hold
//! secrets, so no error quotes their content.

pub mod ini;
pub mod pem;

use std::{borrow::Cow, fs, io, path::Path};

/// Why a file gives no usable text.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// The file can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// This line is in an unknown encoding.
    #[error("line {0} is not valid UTF-8: save the file in that encoding")]
    Encoding(usize),
    /// The file should be a single line.
    #[error("the file has more than one line: remove the others")]
    SeveralLines,
}

/// Reads a file as text.
pub fn read_file(path: impl AsRef<Path>) -> Result<String, TextError> {
    decode(&fs::read(path)?)
}

/// Reads a file that consists of one line, such as a password. Final line ends are dropped.
pub fn read_line(path: impl AsRef<Path>) -> Result<String, TextError> {
    let text = read_file(path)?;
    match text.trim_end_matches(['\r', '\n']) {
        line if line.contains(['\r', '\n']) => Err(TextError::SeveralLines),
        line => Ok(line.to_owned()),
    }
}

/// Converts the content of a file to text, without its byte order mark.
pub fn decode(file: &[u8]) -> Result<String, TextError> {
    match decode_lossy(file) {
        (text, false) => Ok(text.into_owned()),
        (text, true) => {
            let is_valid = |line: &&str| !line.contains(char::REPLACEMENT_CHARACTER);
            let valid = text.lines().take_while(is_valid).count();
            Err(TextError::Encoding(valid + 1))
        }
    }
}

/// The text, and whether invalid bytes were replaced.
fn decode_lossy(file: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, has_replacements) = encoding_rs::UTF_8.decode(file);
    (text, has_replacements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_byte_order_mark_selects_the_encoding() {
        let marked = "\u{feff}ä\r\n";
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for file in ["ä\r\n".as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(file).unwrap(), "ä\r\n");
        }
    }

    #[test]
    fn another_encoding_is_refused_with_the_line() {
        assert!(matches!(decode(b"a\n\xe4\nb"), Err(TextError::Encoding(2))));
        assert!(matches!(decode(b"\xff\xfea"), Err(TextError::Encoding(1))));
    }

    #[test]
    fn a_single_line_loses_only_its_line_end() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            fs::write(file.path(), text).unwrap();
            read_line(file.path())
        };
        for text in ["a b ", "a b \n", "\u{feff}a b \r\n\r\n"] {
            assert_eq!(read(text).unwrap(), "a b ");
        }
        for text in ["a\nb\n", "a\r\n\u{feff}b", "\na"] {
            assert!(matches!(read(text), Err(TextError::SeveralLines)));
        }
    }
}
