//! Shows users' bytes, such as keys and names, as text that can't control or mislead a terminal.

use icu_properties::{
    CodePointMapData, CodePointSetData,
    props::{DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup},
};
use std::fmt::Write as _;

/// Converts bytes to text. Backslashes, invisible characters and invalid UTF-8 are replaced by
/// escape sequences.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\0' => text.push_str(r"\0"),
                _ if letter != '\\' && is_visible_after(&text, letter) => text.push(letter),
                _ => text.extend(letter.escape_default()),
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Scripts such as Devanagari and Thai need their combining marks. After ASCII, a mark would
/// disguise a separator or an escape sequence.
fn is_visible_after(text: &str, letter: char) -> bool {
    let category = CodePointMapData::<GeneralCategory>::new().get(letter);
    let blank = GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator);
    if blank.contains(category)
        || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(letter)
    {
        return letter == ' ';
    }
    !GeneralCategoryGroup::Mark.contains(category) || text.ends_with(|last: char| !last.is_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn combining_marks_stay_inside_words() {
        assert_eq!(escape("/हिन्दी/ที่".as_bytes()), "/हिन्दी/ที่");
        assert_eq!(
            escape("/\u{301}ä\u{fe0f}ä\u{200d}".as_bytes()),
            r"/\u{301}ä\u{fe0f}ä\u{200d}"
        );
    }

    #[test]
    fn escaped_text_cannot_control_a_terminal() {
        let key = [
            "ä' \"\x1b[2J\n\0\u{202e}\u{a0}\u{3164}\\".as_bytes(),
            b"\xff",
        ]
        .concat();
        let shown = r#"ä' "\u{1b}[2J\n\0\u{202e}\u{a0}\u{3164}\\\xff"#;
        assert_eq!(escape(&key), shown);
    }
}
