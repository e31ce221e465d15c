//! INI files in Python's dialect, which AWS's tools use.
//!
//! `=` or `:` follows a key. A line that is indented more than its key continues the value.

use configparser::ini::Ini;
use std::collections::BTreeMap;

/// The values of a section, by their keys in lower case.
pub type Section = BTreeMap<String, String>;

/// The sections of a file. A heading has no quotes, and single spaces between its words.
pub type Sections = BTreeMap<String, Section>;

/// The number of the first line that can't be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "line {0} repeats a heading or a key, or is not `key = value` below a `[heading]`: correct or remove it"
)]
pub struct IniError(usize);

/// Parses a file.
pub fn sections(text: &str) -> Result<Sections, IniError> {
    let lines: Vec<&str> = text.lines().collect();
    parse_completely(&lines).ok_or_else(|| {
        let is_usable = |count: &usize| parse_completely(&lines[..*count]).is_some();
        IniError((1..lines.len()).take_while(is_usable).count() + 1)
    })
}

/// `None` unless the result contains every line. The parser itself accepts stray lines, and lets a
/// repeated key replace the earlier one.
fn parse_completely(lines: &[&str]) -> Option<Sections> {
    let sections = parse(lines.join("\n"))?;
    let values = sections.values().flat_map(Section::values);
    let continued = |value: &str| value.lines().skip(1).filter(|it| !it.is_empty()).count();
    let used = sections.len() + values.map(|value| 1 + continued(value)).sum::<usize>();
    let given = lines.iter().map(|line| line.trim());
    let given = given.filter(|line| !line.is_empty() && !line.starts_with(['#', ';']));
    (used == given.count()).then_some(sections)
}

fn parse(text: String) -> Option<Sections> {
    let mut parser = Ini::new_cs();
    parser.set_multiline(true);
    parser.set_inline_comment_symbols(Some(&[]));
    parser.set_default_section("");
    let mut sections = Sections::new();
    for (heading, values) in parser.read(text).ok()? {
        let words = heading.split_whitespace();
        let words: Vec<&str> = words.map(|word| word.trim_matches(['"', '\''])).collect();
        let values = values.into_iter();
        let values = values.filter_map(|(key, value)| Some((key.to_lowercase(), value?)));
        sections.insert(words.join(" "), values.collect());
    }
    // Keys above the first heading belong to no section.
    sections.remove("");
    Some(sections)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_gives_the_same_value() {
        for text in [
            "[profile a]\nregion=x#1",
            "; note\r\n[ profile a ] # note\r\n\r\nREGION = x#1 \r\n# region = y\r\n",
            "[profile \"a\"]\nregion: x#1\n",
            "[profile  a]\n  output = json\n  region = x#1\n",
            "[profile a]\nregion = x#1\nsts =\n\n  region = y\n[profile A]\nregion = y\n",
        ] {
            assert_eq!(sections(text).unwrap()["profile a"]["region"], "x#1");
        }
    }

    #[test]
    fn a_line_that_would_be_lost_is_refused() {
        for (text, line) in [
            ("k = 1\n[a]\n", 1),
            ("[a]\nk = 1\nstray\nl = 2\n", 3),
            ("[a]\nk = 1\n\n[a]\nk = 2\n", 4),
            ("[p a]\n[p 'a']\n", 2),
            ("[a\nk = 1\n", 1),
            // Joined files: the second has a byte order mark, or the first no final newline.
            ("[a]\nk = 1\n\u{feff}[b]\nl = 2\n", 3),
            ("[a]\nk = 1[b]\nk = 2\n", 3),
        ] {
            assert_eq!(sections(text), Err(IniError(line)), "{text}");
        }
    }
}
