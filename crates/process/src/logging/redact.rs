//! Removes secrets from log lines. It hides the passwords in URLs, and also the passwords and
//! tokens in flags and environment variables.
//!
//! Error messages quote the flags, lists and requests that they refer to, and the parsers don't
//! know which parts are secret. So secrets are removed centrally, from every log line.

use serde_json::Value;
use std::borrow::Cow;

const HIDDEN: &str = "(hidden)";
/// The separator between the scheme of a URL and the rest.
const SCHEME_END: &str = "://";
/// Name suffixes of the flags whose values are secret.
const SECRET_NAMES: [&str; 3] = ["password=", "-token=", "discovery-user="];
/// Name suffixes of the flags that take addresses, in which the scheme is optional.
const ADDRESS_NAMES: [&str; 3] = ["endpoint=", "endpoints=", "address="];

/// Removes secrets from a string.
pub fn redact_text(text: &str) -> Cow<'_, str> {
    let text = without_token(text).map_or(Cow::Borrowed(text), Cow::Owned);
    match text.split_once('=') {
        // An `ETCD_` variable that Sternpost doesn't recognize may still contain a secret.
        Some((name, _)) if is_secret_variable(name) => format!("{name}={HIDDEN}").into(),
        _ if text.contains(SCHEME_END) && text.contains(['@', '?']) => redact_urls(&text).into(),
        _ => text,
    }
}

/// Hides the value in an error about an invalid `--auth-token`, because the value may be a real
/// token. The setting may have come from a flag, an environment variable or a file.
fn without_token(text: &str) -> Option<String> {
    let (before, rest) = text.split_once("invalid value \"")?;
    let (_value, behind) = rest.rsplit_once("\" for ")?;
    let is_token = ["auth-token", "ETCD_AUTH_TOKEN"]
        .iter()
        .any(|name| behind.contains(name));
    is_token.then(|| format!("{before}invalid value {HIDDEN} for {behind}"))
}

fn is_secret_variable(name: &str) -> bool {
    let secrets = ["PASS", "TOKEN", "SECRET", "CREDENTIAL", "USER", "ENDPOINT"];
    name.starts_with("ETCD")
        && (name.ends_with("KEY") || secrets.iter().any(|secret| name.contains(secret)))
}

/// Removes secrets from a field's value, which may be a list.
pub fn redact_value(value: Value) -> Value {
    match value {
        Value::String(text) => match redact_text(&text) {
            Cow::Owned(shown) => shown.into(),
            Cow::Borrowed(_) => text.into(),
        },
        Value::Array(values) => values.into_iter().map(redact_value).collect(),
        other => other,
    }
}

/// Hides the credentials of all URLs in a text. A password may contain commas and slashes, so a URL
/// is taken to end at the next space, double quote or URL.
fn redact_urls(text: &str) -> String {
    let mut parts = text.split(SCHEME_END);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| c.is_whitespace() || ['"', '\\'].contains(&c));
        let (address, rest) = part.split_at(end.unwrap_or(part.len()));
        shown.extend([SCHEME_END, redact_address(address).as_str(), rest]);
    }
    shown
}

/// Hides the credentials in addresses with or without a scheme: the password, a user without a
/// password (which may be a token), and the query. They are replaced with `xxxxx`, as in Go.
pub fn redact_address(address: &str) -> String {
    let parts = address.split(SCHEME_END).map(|part| {
        let (user, rest) = part.split_at(part.rfind('@').unwrap_or(0));
        let user = match user.split_once(':') {
            Some((name, _)) if !name.contains(['@', '?']) => format!("{name}:xxxxx"),
            _ if user.is_empty() => String::new(),
            _ => "xxxxx".to_owned(),
        };
        match rest.split_once('?') {
            Some((path, _)) => format!("{user}{path}?xxxxx"),
            None => user + rest,
        }
    });
    parts.collect::<Vec<_>>().join(SCHEME_END)
}

/// Removes secrets from a command line.
pub fn arguments<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<Cow<'a, str>> {
    // The previous word with `=` appended, if it was a flag without a value.
    let mut open_flag = String::new();
    let words = words.into_iter().map(|word| {
        let flag = std::mem::take(&mut open_flag);
        // A secret may begin with a dash.
        if !word.starts_with('-') || ends_with_any(&flag, &SECRET_NAMES) {
            return flag_value(&flag, word);
        }
        let Some(equals) = word.find('=') else {
            open_flag = format!("{word}=");
            return word.into();
        };
        let (flag, value) = word.split_at(equals + 1);
        format!("{flag}{}", flag_value(flag, value)).into()
    });
    words.collect()
}

fn flag_value<'a>(flag: &str, value: &'a str) -> Cow<'a, str> {
    if ends_with_any(flag, &SECRET_NAMES) {
        HIDDEN.into()
    } else if ends_with_any(flag, &ADDRESS_NAMES) || value.contains(SCHEME_END) {
        redact_address(value).into()
    } else {
        redact_text(value)
    }
}

fn ends_with_any(flag: &str, names: &[&str]) -> bool {
    // This flag is a boolean, so the word after it is the next flag.
    !flag.ends_with("reset-root-password=") && names.iter().any(|name| flag.ends_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn passwords_in_urls_are_hidden() {
        let table = [
            ("http://a:1", "http://a:1"),
            ("ops@example", "ops@example"),
            (
                "URL must not contain a path: http://u:p@a:1/b",
                "URL must not contain a path: http://u:xxxxx@a:1/b",
            ),
            (
                "a=http://u:p,/@w@a:1,b=https://b:2",
                "a=http://u:xxxxx@a:1,b=https://b:2",
            ),
            (
                "\"http://u:p@a\" and ops@example",
                "\"http://u:xxxxx@a\" and ops@example",
            ),
            ("ETCD_ROOT_PASSWORD=p", "ETCD_ROOT_PASSWORD=(hidden)"),
            ("https://token@a/b?sig=s c?", "https://xxxxx@a/b?xxxxx c?"),
            ("http://u:p'?w@a:1", "http://u:xxxxx@a:1"),
            ("ETCD_NAME=n", "ETCD_NAME=n"),
            ("ETCD_A_TOKEN=https://t@a", "ETCD_A_TOKEN=(hidden)"),
            (
                "invalid value \"https://t@a\" for ETCD_AUTH_TOKEN: http://u:p@a",
                "invalid value (hidden) for ETCD_AUTH_TOKEN: http://u:xxxxx@a",
            ),
            (
                "invalid value \"a\" for ETCD_AUTH_TOKEN: b",
                "invalid value (hidden) for ETCD_AUTH_TOKEN: b",
            ),
            (
                "invalid value \"a\" for flag -name: b",
                "invalid value \"a\" for flag -name: b",
            ),
        ];
        for (text, expected) in table {
            assert_eq!(redact_text(text), expected);
        }
        let list = json!(["http://u:p@a:1", 2, ["x"]]);
        assert_eq!(redact_value(list), json!(["http://u:xxxxx@a:1", 2, ["x"]]));
    }

    #[test]
    fn secret_values_are_left_out_of_the_command_line() {
        let line = "sternpost --discovery-password=a --discovery-user b -discovery-token c \
                    --name d --listen-client-urls http://e:f@g:1";
        let shown = arguments(line.split_whitespace()).join(" ");
        let expected = "sternpost --discovery-password=(hidden) --discovery-user (hidden) \
                        -discovery-token (hidden) --name d --listen-client-urls http://e:xxxxx@g:1";
        assert_eq!(shown, expected);
        let line = "--sternpost-reset-root-password --initial-cluster-token -secret \
                    --discovery-endpoints secret@a:1,u:secret@b:2 --auth-token=jwt,key=secret";
        let shown = arguments(line.split_whitespace()).join(" ");
        assert!(!shown.contains("secret"), "{shown}");
    }
}
