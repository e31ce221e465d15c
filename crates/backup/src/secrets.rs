//! Hides credentials that an object store, a token service or a proxy quotes in an error.

use crate::{aws_profile::Profile, environment::variable};
use std::env;
use sternpost_text::read_file;
use url::form_urlencoded;

const HIDDEN: &str = "(hidden)";
const PROVIDERS: [&str; 4] = ["AWS_", "AZURE_", "GOOGLE_", "IDENTITY_"];
/// Suffixes of the variables that hold a secret.
const SECRETS: [&str; 5] = ["_KEY", "_KEY_BASE64", "_TOKEN", "_SECRET", "_HEADER"];
/// Shorter values, such as `true`, would also match ordinary words.
const SECRET_BYTES_MIN: usize = 8;
/// Tokens that the client fetches itself are unknown here, but they are longer than this.
const TOKEN_BYTES_MIN: usize = 100;
/// A signature follows these phrases.
const SIGNATURES: [&str; 4] = ["Bearer ", "SharedKey ", "Signature=", "sig="];

/// Hides the configured credentials, and text that has the form of a token or a signature.
pub fn hide(mut text: String) -> String {
    for secret in configured().filter(|it| it.len() >= SECRET_BYTES_MIN) {
        let encoded: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
        text = text.replace(&secret, HIDDEN).replace(&encoded, HIDDEN);
    }
    hide_tokens(text)
}

fn configured() -> impl Iterator<Item = String> {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let names = names.filter(|name| PROVIDERS.iter().any(|it| name.starts_with(it)));
    let values = names.filter_map(|name| {
        if name.ends_with("_TOKEN_FILE") {
            Some(read_file(variable(&name)?).ok()?.trim().to_owned())
        } else {
            variable(&name).filter(|_| SECRETS.iter().any(|it| name.ends_with(it)))
        }
    });
    values.chain(Profile::selected().keys().ok().and_then(|keys| keys.token))
}

fn hide_tokens(mut text: String) -> String {
    let in_token = |c: char| c.is_ascii_alphanumeric() || "+/=%._-".contains(c);
    for phrase in SIGNATURES {
        let mut parts: Vec<&str> = text.split(phrase).collect();
        for part in &mut parts[1..] {
            *part = part.trim_start_matches(|c: char| in_token(c) || c == ':');
        }
        text = parts.join(&format!("{phrase}{HIDDEN}"));
    }
    let words = text
        .split_inclusive(|c: char| !in_token(c))
        .flat_map(|word| {
            let rest = word.trim_start_matches(in_token);
            // Base64 has many capital letters, unlike the long path of a backup.
            let capitals = word.bytes().filter(u8::is_ascii_uppercase).count();
            if word.len() > TOKEN_BYTES_MIN && capitals > word.len() / 5 {
                [HIDDEN, rest]
            } else {
                [word, ""]
            }
        });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetched_tokens_are_hidden_and_paths_are_kept() {
        let (token, path) = (
            "IQoJb3/pZ2+u".repeat(20),
            "etcd/20260101T000000Z/".repeat(9),
        );
        let shown = hide_tokens(format!("{path}: '{token}', Bearer a.b, ?sig=a%2B&x ü"));
        assert_eq!(
            shown,
            format!("{path}: '(hidden)', Bearer (hidden), ?sig=(hidden)&x ü")
        );
    }
}
