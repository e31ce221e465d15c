//! URIs in certificates: validates them like Go and returns the host for name constraints.

use super::domain::is_domain;
use std::net::{IpAddr, Ipv6Addr};

/// Returns the host with its port, or an empty string if the URI has no host. Returns `None` if Go
/// rejects the URI.
pub fn host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.bytes().any(|byte| byte.is_ascii_control()) || !has_whole_escapes(fragment) {
        return None;
    }
    let (scheme, rest) = scheme(uri)?;
    let rest = rest.split('?').next().unwrap_or_default();
    if !rest.starts_with('/') {
        let segment = rest.split('/').next().unwrap_or_default();
        let is_opaque = !scheme.is_empty();
        let is_path = !segment.contains(':') && has_whole_escapes(rest);
        return (is_opaque || is_path).then_some("");
    }
    let behind = rest.strip_prefix("//");
    let behind = behind.filter(|_| !scheme.is_empty() || !rest.starts_with("///"));
    let Some(behind) = behind else {
        return has_whole_escapes(rest).then_some("");
    };
    let end = behind.find('/').unwrap_or(behind.len());
    let (authority, path) = behind.split_at(end);
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_valid = has_whole_escapes(path)
        && has_whole_escapes(user)
        && user.bytes().all(may_be_in_user)
        && is_host(scheme, host)
        && (host.is_empty() || is_domain(host));
    is_valid.then_some(host)
}

/// The domain that name constraints apply to. `None` if the host is an IP address or empty, since
/// such a host can't be compared with a domain constraint.
pub fn domain(host: &str) -> Option<&str> {
    if host.is_empty() || host.starts_with('[') {
        return None;
    }
    let domain = match host.split_once(':') {
        Some((_, port)) if port.contains(':') => return None,
        Some((domain, _)) => domain,
        None => host,
    };
    domain.parse::<IpAddr>().is_err().then_some(domain)
}

fn scheme(uri: &str) -> Option<(&str, &str)> {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    let end = uri.bytes().position(|byte| !is_letter(byte));
    match end {
        Some(0) if uri.starts_with(':') => None,
        Some(end) if uri[end..].starts_with(':') && uri.as_bytes()[0].is_ascii_alphabetic() => {
            Some((&uri[..end], &uri[end + 1..]))
        }
        _ => Some(("", uri)),
    }
}

fn has_whole_escapes(text: &str) -> bool {
    let is_hex = |text: &str| {
        let digits = text.as_bytes().first_chunk::<2>();
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    text.split('%').skip(1).all(is_hex)
}

fn may_be_in_user(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte)
}

fn is_host(scheme: &str, host: &str) -> bool {
    let is_letter =
        |byte: u8| byte.is_ascii_alphanumeric() || b"!\"$&'()*+,-.:;<=>[]_~%".contains(&byte);
    // In a host, Go rejects percent-encoded ASCII characters, except for `%25`.
    let has_plain_letters = host.split('%').skip(1).all(|rest| rest.starts_with("25"));
    if !host.bytes().all(is_letter) || !has_plain_letters {
        return false;
    }
    match host.rfind('[') {
        Some(0) => host[1..].rsplit_once(']').is_some_and(|(address, port)| {
            let address = address.split("%25").next().unwrap_or_default();
            address.parse::<Ipv6Addr>().is_ok() && is_port(port)
        }),
        Some(_) => false,
        None => {
            let is_strict = ["http", "https"]
                .iter()
                .any(|one| scheme.eq_ignore_ascii_case(one));
            let colon = if is_strict {
                host.find(':')
            } else {
                host.rfind(':')
            };
            colon.is_none_or(|colon| is_port(&host[colon..]))
        }
    }
}

/// Whether the string is empty, or a colon followed by digits.
fn is_port(text: &str) -> bool {
    let digits = text.strip_prefix(':');
    text.is_empty() || digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_are_read_as_in_go() {
        let table = [
            ("spiffe://cluster.local/ns/a/sa/b", Some("cluster.local")),
            (
                "https://user:word@a.example:8443/x?y#z",
                Some("a.example:8443"),
            ),
            ("https://[::1]:2379", Some("[::1]:2379")),
            ("urn:uuid:f81d4fae", Some("")),
            ("a/b:c", Some("")),
            ("/only/a/path", Some("")),
            ("", Some("")),
            ("*", Some("")),
            (":a", None),
            ("1:a", None),
            ("https://a b/", None),
            ("https://a..b/", None),
            ("https://a:port/", None),
            ("https://a:1:2/", None),
            ("https://[10.0.0.1]/", None),
            ("https://a/%zz", None),
            ("https://a/\n", None),
            ("https://us er@a/", None),
        ];
        for (uri, expected) in table {
            assert_eq!(host(uri), expected, "{uri:?}");
        }
    }

    #[test]
    fn only_domain_hosts_can_be_constrained() {
        let table = [
            ("a.example", Some("a.example")),
            ("a.example:1", Some("a.example")),
            ("10.0.0.1", None),
            ("[::1]", None),
            ("", None),
        ];
        for (host, expected) in table {
            assert_eq!(domain(host), expected, "{host}");
        }
    }
}
