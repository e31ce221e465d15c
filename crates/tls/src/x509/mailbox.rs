//! Email addresses in certificates.

use super::domain::is_domain;

/// A parsed email address.
#[derive(Debug, PartialEq, Eq)]
pub struct Mailbox<'a> {
    /// The local part, without quotes and escapes.
    local: Vec<u8>,
    /// The part after the `@` that ends the local part.
    pub domain: &'a str,
}

impl<'a> Mailbox<'a> {
    /// Parses `local@domain` or `"quoted local"@domain`.
    pub fn read(text: &'a str) -> Option<Self> {
        let (local, rest) = match text.strip_prefix('"') {
            _ if !text.is_ascii() => return None,
            Some(rest) => quoted(rest)?,
            None => atoms(text)?,
        };
        let domain = rest.strip_prefix('@')?;
        is_domain(domain).then_some(Self { local, domain })
    }

    /// Whether two addresses are equal. The case of the domain is ignored.
    pub fn is(&self, other: &Self) -> bool {
        self.local == other.local && self.domain.eq_ignore_ascii_case(other.domain)
    }
}

fn quoted(text: &str) -> Option<(Vec<u8>, &str)> {
    let mut local = Vec::new();
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        let byte = match byte {
            b'"' => return Some((local, &text[at + 1..])),
            b'\\' => bytes.next()?.1,
            b'\t' => return None,
            other => other,
        };
        if matches!(byte, 0 | b'\n' | b'\r') {
            return None;
        }
        local.push(byte);
    }
    None
}

fn atoms(text: &str) -> Option<(Vec<u8>, &str)> {
    let mut local = Vec::new();
    let mut bytes = text.bytes().enumerate().peekable();
    while let Some((_, byte)) = bytes.next_if(|(_, byte)| *byte == b'\\' || is_atom(*byte)) {
        local.push(if byte == b'\\' { bytes.next()?.1 } else { byte });
    }
    let end = bytes.next().map_or(text.len(), |(at, _)| at);
    let has_dots_between = local
        .split(|byte| *byte == b'.')
        .all(|atom| !atom.is_empty());
    has_dots_between.then(|| (local, &text[end..]))
}

fn is_atom(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~.".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_two_parts() {
        let read = |text| {
            let mailbox = Mailbox::read(text)?;
            Some((String::from_utf8(mailbox.local).unwrap(), mailbox.domain))
        };
        let table = [
            ("ops@a.example", Some(("ops", "a.example"))),
            ("a.b+c@d", Some(("a.b+c", "d"))),
            ("a\\@b@c", Some(("a@b", "c"))),
            ("\"a b\\\"@\"@c", Some(("a b\"@", "c"))),
            ("@a", None),
            (".a@b", None),
            ("a..b@c", None),
            ("a b@c", None),
            ("a@b@c", Some(("a", "b@c"))),
            ("a@b.", None),
            ("a", None),
            ("\"a@b", None),
        ];
        for (text, expected) in table {
            let expected = expected.map(|(local, domain): (&str, _)| (local.to_owned(), domain));
            assert_eq!(read(text), expected, "{text}");
        }
        let both = ["a@B", "a@b", "A@b"].map(|text| Mailbox::read(text).unwrap());
        assert!(both[0].is(&both[1]) && !both[1].is(&both[2]));
    }
}
