//! URLs in flag values, such as `http://127.0.0.1:2379`, `https://…` or `unix:///run/etcd.sock`.

use super::authority;
use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

/// The scheme of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// Plain TCP.
    Http,
    /// TLS over TCP.
    Https,
    /// Plain text over a Unix socket.
    Unix,
    /// TLS over a Unix socket.
    Unixs,
}

impl Scheme {
    fn text(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Unix => "unix",
            Self::Unixs => "unixs",
        }
    }

    /// Whether the URL names a Unix socket.
    pub fn is_file(self) -> bool {
        matches!(self, Self::Unix | Self::Unixs)
    }

    /// Whether connections use TLS.
    pub fn is_tls(self) -> bool {
        matches!(self, Self::Https | Self::Unixs)
    }
}

/// A URL of a listen or advertise flag. It is printed as it was given, with a lowercase scheme.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// The scheme.
    pub scheme: Scheme,
    /// `host:port` with escapes decoded, or the first part of a Unix socket's path.
    pub authority: String,
    /// The rest of a Unix socket's path; empty for other URLs.
    pub path: String,
    /// The `name:password` part before the host, exactly as it was given.
    user: Option<String>,
}

impl Url {
    /// Parses a URL by etcd's rules. Errors use etcd's wording and show the URL without its
    /// password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let redacted = authority::redact(text);
        let (scheme, rest) = split_scheme(text)
            .ok_or_else(|| format!("URL scheme must be http, https, unix, or unixs: {redacted}"))?;
        let malformed = |why: String| format!("parse {redacted:?}: {why}");
        if text.contains(|letter: char| letter.is_ascii_control()) {
            return Err(malformed("invalid control character in URL".to_owned()));
        }
        if !scheme.is_file() && rest.contains(['?', '#']) {
            return Err(format!(
                "URL must not contain a query or fragment: {redacted}"
            ));
        }
        let (authority, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
        let (user, address) = authority::parse(authority, !scheme.is_file()).map_err(malformed)?;
        authority::decode(path, |_| true).map_err(malformed)?;
        let url = Self {
            scheme,
            authority: address,
            path: path.to_owned(),
            user: user.map(str::to_owned),
        };
        url.check_address(&redacted)?;
        Ok(url)
    }

    fn check_address(&self, redacted: &str) -> Result<(), String> {
        if self.scheme.is_file() {
            return if self.authority.is_empty() && self.path.is_empty() {
                Err(format!("URL does not name a socket file: {redacted}"))
            } else {
                Ok(())
            };
        }
        let port = self.split_port().map(|(_, port)| port.parse::<u16>());
        if !matches!(port, Some(Ok(_))) {
            return Err(format!(
                "URL address does not have the form \"host:port\": {redacted}"
            ));
        }
        if !self.path.is_empty() {
            return Err(format!("URL must not contain a path: {redacted}"));
        }
        Ok(())
    }

    /// A copy of the URL with another address.
    pub fn at(&self, address: SocketAddr) -> Self {
        Self {
            authority: address.to_string(),
            ..self.clone()
        }
    }

    /// Whether another URL has the same address. Schemes may differ: `http` and `https` can share
    /// an address.
    pub fn has_same_address(&self, other: &Self) -> bool {
        (&self.authority, &self.path) == (&other.authority, &other.path)
            && self.scheme.is_file() == other.scheme.is_file()
    }

    fn split_port(&self) -> Option<(&str, &str)> {
        let (host, port) = self.authority.rsplit_once(':')?;
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        if bare.is_none() && host.contains(':') {
            return None;
        }
        Some((bare.unwrap_or(host), port))
    }

    /// The host, without the brackets of an IPv6 address; empty for a Unix socket.
    pub fn host(&self) -> &str {
        match self.scheme {
            Scheme::Http | Scheme::Https => self.split_port().map_or("", |(host, _)| host),
            Scheme::Unix | Scheme::Unixs => "",
        }
    }

    /// The port; 0 for a Unix socket.
    pub fn port(&self) -> u16 {
        self.split_port()
            .and_then(|(_, port)| port.parse().ok())
            .unwrap_or(0)
    }

    /// The path of a Unix socket: everything after the scheme. As in etcd, `unix://localhost:0`
    /// creates a socket file named `localhost:0`.
    pub fn socket_path(&self) -> String {
        let path = authority::decode(&self.path, |_| true);
        self.authority.clone() + &path.expect("its escapes were checked when it was parsed")
    }

    /// Whether a listener can use the URL: its host must be an IP address or `localhost`, because
    /// DNS may change the address of any other name.
    pub fn is_bindable(&self) -> bool {
        match self.scheme {
            Scheme::Unix | Scheme::Unixs => true,
            Scheme::Http | Scheme::Https => {
                let host = self.host();
                host == "localhost" || host.parse::<IpAddr>().is_ok()
            }
        }
    }
}

/// Splits off the scheme. Only a Unix socket may omit the two slashes: `unix:/run/a`.
fn split_scheme(text: &str) -> Option<(Scheme, &str)> {
    let (scheme, rest) = text.split_once(':')?;
    let scheme = match scheme.to_ascii_lowercase().as_str() {
        "http" => Scheme::Http,
        "https" => Scheme::Https,
        "unix" => Scheme::Unix,
        "unixs" => Scheme::Unixs,
        _ => return None,
    };
    let path = Some(rest).filter(|rest| scheme.is_file() && rest.starts_with('/'));
    Some((scheme, rest.strip_prefix("//").or(path)?))
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.scheme.text())?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        write!(f, "{}{}", authority::encode(&self.authority), self.path)
    }
}

/// Omits the user and the password.
impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = Self {
            user: None,
            ..self.clone()
        };
        write!(f, "{:?}", shown.to_string())
    }
}

/// Joins URLs with commas.
pub fn join(urls: &[Url]) -> String {
    urls.iter()
        .map(Url::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed() {
        let url = Url::parse("http://127.0.0.1:2379").unwrap();
        assert_eq!((url.host(), url.port()), ("127.0.0.1", 2379));
        let six = Url::parse("https://[::1]:0").unwrap();
        assert_eq!(
            (six.host(), six.port(), six.scheme.is_tls()),
            ("::1", 0, true)
        );
        assert_eq!(
            Url::parse("unix:///run/e.sock").unwrap().socket_path(),
            "/run/e.sock"
        );
        let login = Url::parse("http://u:p%40@b%C3%BCcher:1").unwrap();
        assert_eq!(login.host(), "bücher");
        assert_eq!(login.to_string(), "http://u:p%40@b%C3%BCcher:1");
        assert_eq!(
            Url::parse("unix:///run/a%20b").unwrap().socket_path(),
            "/run/a b"
        );
        let short = Url::parse("unix:/run/e.sock").unwrap();
        assert_eq!(short.to_string(), "unix:///run/e.sock");
        let uppercase = Url::parse("HTTP://0.0.0.0:1").unwrap();
        assert_eq!(uppercase.to_string(), "http://0.0.0.0:1");
        assert_eq!(
            Url::parse("unix://localhost:7").unwrap().socket_path(),
            "localhost:7"
        );
    }

    #[test]
    fn bad_urls_are_refused() {
        for bad in [
            "",
            "127.0.0.1:2379",
            "tcp://a:1",
            "http://a",
            "http://a:x",
            "http://a:1/path",
            "http://::1:2",
            "http://a:",
            "http://a:65536",
            "http://a:1?b",
            "http://${IP}:1",
            "http://a\u{7}:1",
            "http:/a:1",
            "unix:sock",
            "unix://",
            "unix://{{name}}",
            "unix:///run/%H",
        ] {
            assert!(Url::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_error_shows_the_url_without_its_password() {
        for bad in [
            "http://root:secret@${IP}:1",
            "root:secret@h:1",
            "http://root:sec/ret@h:1",
        ] {
            let why = Url::parse(bad).unwrap_err();
            assert!(why.contains("root:xxxxx@") && !why.contains("sec"), "{why}");
        }
    }

    #[test]
    fn names_can_not_be_bound() {
        for bad in ["http://example.com:1", "http://:1"] {
            assert!(!Url::parse(bad).unwrap().is_bindable(), "{bad}");
        }
        for good in [
            "http://localhost:1",
            "http://0.0.0.0:1",
            "http://[::]:1",
            "unix://x",
        ] {
            assert!(Url::parse(good).unwrap().is_bindable(), "{good}");
        }
    }
}
