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
const SECRET_NAMES: [&str; 3] = ["password=", "discovery-token=", "discovery-user="];

/// Removes secrets from a string.
pub fn redact_text(text: &str) -> Cow<'_, str> {
    let text = without_token(text).map_or(Cow::Borrowed(text), Cow::Owned);
    match text.split_once('=') {
        // An `ETCD_` variable that Sternpost doesn't recognize may still contain a secret.
        Some((name, _)) if is_secret_variable(name) => format!("{name}={HIDDEN}").into(),
        _ if text.contains(SCHEME_END) && text.contains('@') => redact_urls(&text).into(),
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
    let secrets = ["PASSWORD", "TOKEN", "SECRET"];
    name.starts_with("ETCD") && secrets.iter().any(|secret| name.contains(secret))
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

/// Hides passwords in URLs. A password may contain commas and slashes, so it is taken to end at the
/// last `@` before the next space, quote or URL. The password is replaced with `xxxxx`, as in Go.
fn redact_urls(text: &str) -> String {
    let mut parts = text.split(SCHEME_END);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        shown.push_str(SCHEME_END);
        let end = part.find(|c: char| c.is_whitespace() || ['"', '\'', '\\'].contains(&c));
        let user_end = part[..end.unwrap_or(part.len())].rfind('@');
        let (user, rest) = part.split_at(user_end.unwrap_or(0));
        match user.split_once(':') {
            Some((name, _)) => shown.extend([name, ":xxxxx"]),
            None => shown.push_str(user),
        }
        shown.push_str(rest);
    }
    shown
}

/// Removes secrets from a command line.
pub fn arguments<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<Cow<'a, str>> {
    let mut is_secret = false;
    let words = words.into_iter().map(|word| {
        let follows = std::mem::take(&mut is_secret);
        let name = word.split_inclusive('=').next().unwrap_or_default();
        let is_flag = name.starts_with('-');
        let names_secret = |name: &str| SECRET_NAMES.iter().any(|end| name.ends_with(end));
        match is_flag {
            true if names_secret(name) => format!("{name}{HIDDEN}").into(),
            false if follows => HIDDEN.into(),
            _ => {
                is_secret = is_flag && names_secret(&format!("{name}="));
                redact_text(word)
            }
        }
    });
    words.collect()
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
    }
}
