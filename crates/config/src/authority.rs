//! Parses the authority of a URL, `user:password@host:port`, by the rules of Go's `net/url`, as
//! etcd does. These rules also catch most URLs that still contain a template's unfilled
//! placeholder.

use std::net::Ipv6Addr;

/// Punctuation that a host may contain unescaped.
const HOST_SYMBOLS: &[u8] = b"-_.~!$&'()*+,;=:[]<>\"";
/// Punctuation that a user name or password may contain unescaped.
const USER_SYMBOLS: &[u8] = b"-_.~!$&'()*+,;=:%@";

/// Splits an authority into two parts: the user information and `host:port`. Escapes are decoded
/// only in the second part. The port may be missing. In an `http` URL, the port begins at the first
/// colon outside an IPv6 address.
pub fn parse(authority: &str, is_http: bool) -> Result<(Option<&str>, String), String> {
    let (user, address) = match authority.rsplit_once('@') {
        Some((user, address)) => (Some(user), address),
        None => (None, authority),
    };
    let address = match address.rfind('[') {
        Some(0) => parse_literal(address)?,
        Some(_) => return Err("invalid IP-literal".to_owned()),
        None => {
            let colon = if is_http {
                address.find(':')
            } else {
                address.rfind(':')
            };
            check_port(colon.map_or("", |at| &address[at..]))?;
            decode_host(address, |byte| !byte.is_ascii())?
        }
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || USER_SYMBOLS.contains(&byte);
    if let Some(user) = user
        && !(user.bytes().all(is_allowed) && decode(user, |_| true).is_ok())
    {
        return Err("invalid userinfo".to_owned());
    }
    Ok((user, address))
}

/// Parses `[IPv6 address]:port`. The address may have a zone, separated by `%25`.
fn parse_literal(address: &str) -> Result<String, String> {
    let (literal, port) = address
        .split_at_checked(1)
        .and_then(|(_, rest)| rest.rsplit_once(']'))
        .ok_or("missing ']' in host")?;
    check_port(port)?;
    let (ip, zone) = match literal.split_once("%25") {
        Some((ip, zone)) => {
            let may_escape = |byte: u8| byte == b' ' || is_plain(byte) || !byte.is_ascii();
            let zone = decode_host(zone, may_escape)?;
            (ip, Some(zone))
        }
        None => (literal, None),
    };
    if ip.parse::<Ipv6Addr>().is_err() || zone.as_deref() == Some("") {
        return Err("invalid host: not an IPv6 address".to_owned());
    }
    let zone = zone.map_or_else(String::new, |zone| format!("%{zone}"));
    Ok(format!("[{ip}{zone}]{port}"))
}

/// Checks that a port is empty, or a colon followed by digits.
fn check_port(port: &str) -> Result<(), String> {
    let digits = port.strip_prefix(':').unwrap_or(port);
    let is_port = digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_port && (port.is_empty() || port.starts_with(':')) {
        return Ok(());
    }
    // The error doesn't quote the port, because in a malformed URL it can be part of the password.
    Err("invalid port after host".to_owned())
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || HOST_SYMBOLS.contains(&byte)
}

/// Decodes the escapes in a part of a host. Go accepts few escapes in a host: an ASCII character
/// that is invalid there stays invalid even if it is escaped.
fn decode_host(host: &str, may_escape: impl Fn(u8) -> bool) -> Result<String, String> {
    if let Some(bad) = host
        .bytes()
        .find(|byte| byte.is_ascii() && *byte != b'%' && !is_plain(*byte))
    {
        return Err(format!(
            "invalid character {:?} in host name",
            char::from(bad).to_string()
        ));
    }
    decode(host, may_escape)
}

/// Decodes `%XX` escapes. Only a percent sign and the bytes that `may_escape` accepts may be
/// escaped.
pub fn decode(text: &str, may_escape: impl Fn(u8) -> bool) -> Result<String, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut parts = text.split('%');
    bytes.extend_from_slice(parts.next().unwrap_or_default().as_bytes());
    for part in parts {
        let digits = part.get(..2).filter(|digits| !digits.starts_with('+'));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let byte = byte.filter(|byte| *byte == b'%' || may_escape(*byte));
        let shown: String = part.chars().take(2).collect();
        bytes.push(byte.ok_or_else(|| format!("invalid URL escape {:?}", format!("%{shown}")))?);
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    String::from_utf8(bytes).map_err(|_| "invalid URL escape: not UTF-8".to_owned())
}

/// Escapes `host:port` for a URL.
pub fn encode(address: &str) -> String {
    let mut text = String::with_capacity(address.len());
    for byte in address.bytes() {
        if is_plain(byte) {
            text.push(char::from(byte))
        } else {
            text.push_str(&format!("%{byte:02X}"))
        }
    }
    text
}

/// Hides the passwords of all URLs in a text, for messages.
pub fn redact(text: &str) -> String {
    let parts: Vec<String> = text.split("://").map(redact_one).collect();
    parts.join("://")
}

fn redact_one(part: &str) -> String {
    let parts = part.rsplit_once('@');
    match parts.and_then(|(user, rest)| Some((user.split_once(':')?.0, rest))) {
        Some((name, rest)) => format!("{name}:xxxxx@{rest}"),
        None => part.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_accepted_as_in_go() {
        let table = [
            ("$IP:1", "$IP:1"),
            ("$(IP):1", "$(IP):1"),
            ("<ip>:1", "<ip>:1"),
            ("b%C3%BCcher:1", "bücher:1"),
            ("a%25b:1", "a%b:1"),
            ("[::1]:1", "[::1]:1"),
            ("[fe80::1%25eth0]:1", "[fe80::1%eth0]:1"),
            ("[fe80::1%25ü]:1", "[fe80::1%ü]:1"),
            ("a:", "a:"),
            ("", ""),
        ];
        for (given, address) in table {
            let parsed = parse(given, true).unwrap();
            assert_eq!(parsed, (None, address.to_owned()), "{given}");
            assert_eq!(parse(&encode(address), true).unwrap().1, address);
        }
    }

    #[test]
    fn hosts_are_refused_as_in_go() {
        let table = [
            ("${IP}:1", "invalid character \"{\" in host name"),
            ("{{ip}}:1", "invalid character \"{\" in host name"),
            ("%H:1", "invalid URL escape \"%H:\""),
            ("%41:1", "invalid URL escape \"%41\""),
            ("a%", "invalid URL escape \"%\""),
            ("a%é:1", "invalid URL escape \"%é:\""),
            ("a b:1", "invalid character \" \" in host name"),
            ("a:b", "invalid port after host"),
            ("a:+1", "invalid port after host"),
            ("::1:2", "invalid port after host"),
            ("a[::1]:2", "invalid IP-literal"),
            ("[::1:2", "missing ']' in host"),
            ("[::1]2", "invalid port after host"),
            ("[1.2.3.4]:2", "invalid host: not an IPv6 address"),
            ("[fe80::1%25]:2", "invalid host: not an IPv6 address"),
            ("[fe80::1%25a b]:2", "invalid character \" \" in host name"),
            ("a b@c:1", "invalid userinfo"),
            ("a%zz@c:1", "invalid userinfo"),
        ];
        for (given, why) in table {
            assert_eq!(parse(given, true), Err(why.to_owned()), "{given}");
        }
        // With a scheme other than `http`, Go accepts a list of hosts, which some databases use in
        // their URLs.
        assert!(parse("a:1,b:2", false).is_ok());
    }

    #[test]
    fn a_password_is_never_shown() {
        let table = [
            ("http://u:p@h:1", "http://u:xxxxx@h:1"),
            (
                "http://u:p@a:1,http://u:q/r@b:2",
                "http://u:xxxxx@a:1,http://u:xxxxx@b:2",
            ),
            ("u:p@h:1", "u:xxxxx@h:1"),
            ("http://u@h:1,unix:///a:b", "http://u@h:1,unix:///a:b"),
        ];
        for (given, shown) in table {
            assert_eq!(redact(given), shown);
        }
    }
}
