//! Checks that servers never log secrets.
//!
//! Tests register each private key and token here. After a Sternpost server has ended, its log is
//! searched for all registered secrets, both as text and in common encodings such as hex and
//! base64. The duration of the search depends on the length of the log, not on the number of
//! secrets.

use crate::process;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use std::collections::HashMap;
use std::io::BufRead;
use std::sync::{LazyLock, RwLock};

/// Encoded secrets are stored in a hash table, which is indexed by this many of their leading
/// bytes.
const START: usize = 8;
/// Secrets are split into parts, and logs are searched for each part. Parts shorter than this are
/// skipped, because they could match by chance.
const PIECE_MIN: usize = 12;
/// Parts are truncated to this length, so that a leak is found even if a parser's error message
/// quotes only the beginning of a line of a key.
const PIECE_MAX: usize = 24;

/// Every encoding of every part, indexed by its first `START` bytes.
type Forms = HashMap<[u8; START], Vec<String>>;

static SECRETS: LazyLock<RwLock<Forms>> = LazyLock::new(|| {
    process::search_logs(|log| first_in(log, &SECRETS.read().expect("no holder panics")));
    RwLock::default()
});

/// Registers a private key (PEM), token or password that no server may log.
///
/// # Panics
/// Never: no thread panics while it holds the lock.
pub fn note(secret: &str) {
    let mut noted = SECRETS.write().expect("no holder panics");
    for form in pieces(secret).flat_map(forms) {
        let start = *form
            .as_bytes()
            .first_chunk()
            .expect("a piece has at least START bytes");
        let others = noted.entry(start).or_default();
        if !others.contains(&form) {
            others.push(form);
        }
    }
}

/// Splits a key into lines, or a token into its parts.
fn pieces(secret: &str) -> impl Iterator<Item = &str> {
    // The header of a JSON Web Token is the same for all tokens, so it is not a secret.
    let secret = match secret.split_once('.') {
        Some((header, rest)) if header.starts_with("eyJ") => rest,
        _ => secret,
    };
    let lines = secret.split(['\n', '.']);
    let lines = lines.filter(|line| !line.starts_with('-') && line.len() >= PIECE_MIN);
    lines.map(|line| &line[..line.len().min(PIECE_MAX)])
}

/// Encodes a part as text, base64 and hex, and as lists of numbers in the formats of Rust and Go.
fn forms(piece: &str) -> [String; 5] {
    let numbers = piece.bytes().map(|byte| byte.to_string());
    let numbers: Vec<String> = numbers.collect();
    let hex = hex::encode(piece);
    [
        piece.to_owned(),
        BASE64_STANDARD
            .encode(piece)
            .trim_end_matches('=')
            .to_owned(),
        hex,
        numbers.join(", "),
        numbers.join(" "),
    ]
}

/// Finds the first line that contains a secret, and returns the text that precedes the secret in
/// that line.
fn first_in(log: &mut dyn BufRead, noted: &Forms) -> Option<String> {
    let mut line = Vec::new();
    while log
        .read_until(b'\n', &mut line)
        .is_ok_and(|length| length > 0)
    {
        let found = (0..line.len()).find(|at| {
            let rest = &line[*at..];
            let forms = rest.first_chunk().and_then(|start| noted.get(start));
            let mut forms = forms.into_iter().flatten();
            forms.any(|form| rest.starts_with(form.as_bytes()))
        });
        if let Some(at) = found {
            return Some(String::from_utf8_lossy(&line[..at]).into_owned());
        }
        line.clear();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::authority::Key;

    fn found(log: &str) -> Option<String> {
        first_in(&mut log.as_bytes(), &SECRETS.read().unwrap())
    }

    #[test]
    fn a_secret_is_found_in_every_form() {
        let key = Key::P256.generate().serialize_pem();
        let tokens = [
            "GmOVdBsaXYbiNeLT.42",
            "eyJhbGciOiJIUzI1NiJ9.eyJ1IjoiYSJ9Cg.c2lnbmF0dXJl",
        ];
        note(&key);
        tokens.iter().for_each(|token| note(token));
        let line = key.lines().nth(1).unwrap();
        for secret in [&key, line, tokens[0], tokens[1]] {
            let whole = format!("{:?}", secret.as_bytes());
            for shown in [secret, &whole, &whole.replace(',', "")] {
                let log = format!("all is well\nerror: {shown}\n");
                // A PEM key spans several lines when it is logged, so the first match may be on a
                // later line, with no text before it.
                let is_expected = |before: String| before.is_empty() || before.starts_with("error");
                assert!(found(&log).is_some_and(is_expected), "{log}");
            }
        }
        assert_eq!(found("nothing\neyJhbGciOiJIUzI1NiJ9\n"), None);
        assert_eq!(found("-----BEGIN PRIVATE KEY-----\n"), None);
    }
}
