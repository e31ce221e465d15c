//! URL paths as Go's `net/url` and `net/http.ServeMux` interpret them.
//!
//! A page is found by its decoded path. As in Go, a path with empty, `.` or `..` elements is
//! redirected to the same path without those elements. `/v3` is redirected to `/v3/`.

use http::{Method, Uri};
use std::fmt::Write as _;

/// The path prefix of the JSON gateway, and the prefix that etcd 3.3 used.
const GATEWAY: &str = "/v3/";
const GATEWAY_BETA: &str = "/v3beta/";

const INFALLIBLE: &str = "writing to a String can't fail";

/// The path of a request.
pub struct Path {
    decoded: Vec<u8>,
    /// The path as the client sent it. If it contains characters that must be escaped, it is
    /// escaped as Go does.
    escaped: String,
}

impl Path {
    /// Parses the path of a URI; `None` if it has an invalid percent encoding.
    pub fn of(uri: &Uri) -> Option<Self> {
        let decoded = decode(uri.path())?;
        let escaped = if uri
            .path()
            .bytes()
            .all(|byte| is_safe(byte) || is_allowed(byte))
        {
            uri.path().to_owned()
        } else {
            escape(&decoded)
        };
        Some(Self { decoded, escaped })
    }

    /// Replaces the gateway's prefix from etcd 3.3 with the current one, `/v3/`. Client URLs accept
    /// both.
    pub fn with_current_prefix(self) -> Self {
        let Some(rest) = self.decoded.strip_prefix(GATEWAY_BETA.as_bytes()) else {
            return self;
        };
        let decoded = [GATEWAY.as_bytes(), rest].concat();
        let escaped = escape(&decoded);
        Self { decoded, escaped }
    }

    /// The decoded path.
    pub fn decoded(&self) -> &[u8] {
        &self.decoded
    }

    /// Replaces the URI's path with the decoded path, because the router matches against the URI. A
    /// path with reserved URI characters is left unchanged, because no page has such a path.
    pub fn put(&self, uri: &mut Uri) {
        let decoded = str::from_utf8(&self.decoded).ok();
        let Some(decoded) = decoded.filter(|path| path.bytes().all(is_safe) && *path != uri.path())
        else {
            return;
        };
        let all = match uri.query() {
            Some(query) => format!("{decoded}?{query}"),
            None => decoded.to_owned(),
        };
        *uri = all.parse().unwrap_or_default();
    }

    /// Whether the path belongs to the JSON gateway.
    pub fn is_gateway(&self) -> bool {
        let mut elements = self.escaped.splitn(3, '/').skip(1);
        let first = elements.next().and_then(decode);
        first.is_some_and(|first| first == b"v3") && elements.next().is_some()
    }

    /// Whether the path has no escaped slash (`%2F`). Such a slash doesn't separate segments.
    pub fn is_plain(&self) -> bool {
        let slashes = |path: &[u8]| path.iter().filter(|byte| **byte == b'/').count();
        slashes(&self.decoded) == slashes(self.escaped.as_bytes())
    }

    /// The location to redirect the client to, if any. Only a listener with a gateway redirects
    /// `/v3` to `/v3/`.
    pub fn redirect(
        &self,
        method: &Method,
        query: Option<&str>,
        has_gateway: bool,
    ) -> Option<String> {
        let clean = match *method {
            // The request target is not a path. It is either `*` or the authority of a CONNECT
            // request.
            _ if !self.escaped.starts_with('/') => return None,
            Method::CONNECT => self.escaped.clone(),
            _ => clean(&self.escaped),
        };
        let mut location = if has_gateway && decode(&clean).is_some_and(|path| path == b"/v3") {
            clean + "/"
        } else if clean != self.escaped {
            clean
        } else {
            return None;
        };
        if let Some(query) = query.filter(|query| !query.is_empty()) {
            location.push('?');
            for byte in query.bytes() {
                if byte.is_ascii() {
                    location.push(char::from(byte))
                } else {
                    write!(location, "%{byte:x}").expect(INFALLIBLE)
                }
            }
        }
        Some(location)
    }
}

/// Go's `cleanPath`: removes empty, `.` and `..` elements, and keeps a final slash.
fn clean(path: &str) -> String {
    let mut elements = Vec::new();
    for element in path.split('/') {
        match element {
            "" | "." => {}
            ".." => {
                elements.pop();
            }
            element => elements.push(element),
        }
    }
    let mut clean = format!("/{}", elements.join("/"));
    if path.ends_with('/') && clean != "/" {
        clean.push('/');
    }
    clean
}

fn decode(text: &str) -> Option<Vec<u8>> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        decoded.push(match byte {
            b'%' => {
                let digits =
                    [rest.next()?, rest.next()?].map(|digit| char::from(digit).to_digit(16));
                let [Some(high), Some(low)] = digits else {
                    return None;
                };
                ((high << 4) | low) as u8
            }
            byte => byte,
        });
    }
    Some(decoded)
}

fn escape(path: &[u8]) -> String {
    let mut escaped = String::with_capacity(path.len());
    for byte in path {
        if is_safe(*byte) {
            escaped.push(char::from(*byte))
        } else {
            write!(escaped, "%{byte:02X}").expect(INFALLIBLE)
        }
    }
    escaped
}

/// Whether Go writes the byte into a path without escaping it.
fn is_safe(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&byte)
}

/// Whether Go keeps the byte unescaped if a client sent it that way.
fn is_allowed(byte: u8) -> bool {
    b"!'()*[]%".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Path {
        Path::of(&text.parse().unwrap())
            .unwrap()
            .with_current_prefix()
    }

    #[test]
    fn unclean_paths_are_redirected() {
        for (sent, location) in [
            ("/", None),
            ("/health", None),
            ("/health/", None),
            ("/a%20b!", None),
            ("//", Some("/")),
            ("//health", Some("/health")),
            ("/./health", Some("/health")),
            (
                "/x/../health?exclude=NOSPACE",
                Some("/health?exclude=NOSPACE"),
            ),
            ("/../../health//", Some("/health/")),
            ("/health/.", Some("/health")),
            ("//health?", Some("/health")),
            ("//a%20b!", Some("/a%20b!")),
            ("/v3", Some("/v3/")),
            ("/%763?a", Some("/%763/?a")),
            ("/v3/", None),
            ("/v3//kv/range", Some("/v3/kv/range")),
            ("/v3beta//kv/range", Some("/v3/kv/range")),
            ("*", None),
        ] {
            let uri: Uri = sent.parse().unwrap();
            let redirect = path(sent).redirect(&Method::GET, uri.query(), true);
            assert_eq!(redirect.as_deref(), location, "{sent}");
        }
        let get = |sent| path(sent).redirect(&Method::GET, None, false);
        assert_eq!(get("/v3"), None);
        let connect = |sent| path(sent).redirect(&Method::CONNECT, None, true);
        assert_eq!(connect("//health"), None);
        assert_eq!(connect("/v3").as_deref(), Some("/v3/"));
    }

    #[test]
    fn percent_escapes_are_decoded() {
        let put = |sent: &str| {
            let mut uri = sent.parse().unwrap();
            path(sent).put(&mut uri);
            uri.to_string()
        };
        assert_eq!(put("/%68ealth?a=%20"), "/health?a=%20");
        assert_eq!(put("/v3beta/kv/range"), "/v3/kv/range");
        assert_eq!(put("/health%3fa"), "/health%3fa");
        assert!(path("/%763/kv%2Frange").is_gateway());
        assert!(!path("/v3%2Fkv/range").is_gateway() && !path("/v3").is_gateway());
        assert!(path("/livez/x").is_plain() && !path("/livez%2Fx").is_plain());
        for wrong in ["/%", "/%4", "/%4g"] {
            assert!(Path::of(&wrong.parse().unwrap()).is_none(), "{wrong}");
        }
    }
}
