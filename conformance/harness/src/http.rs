//! A minimal HTTP/1.1 client for a server's `/health`, `/version`, `/metrics` and JSON endpoints.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Timeout of reads and writes.
const IO_TIMEOUT: Duration = Duration::from_secs(20);
/// The chunk that ends a chunked body.
const LAST_CHUNK: &[u8] = b"0\r\n\r\n";

/// Makes the server close the connection after the response.
const CLOSE: &str = "Connection: close\r\n";

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// Header names in lower case with their values, in the order received.
    pub headers: Vec<(String, String)>,
    /// The decoded body.
    pub body: String,
}

impl HttpResponse {
    /// The value of the first header with this name, which must be in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }
}

/// Sends a GET request to `host:port`.
///
/// # Errors
/// When the connection fails, or the response is not HTTP.
pub fn get(address: &str, path: &str) -> io::Result<HttpResponse> {
    request(address, "GET", path, "")
}

/// Sends a request with any method and a body.
///
/// # Errors
/// When the connection fails, or the response is not HTTP.
pub fn request(address: &str, method: &str, path: &str, body: &str) -> io::Result<HttpResponse> {
    request_with(address, method, path, &[], body)
}

/// Sends a request with additional headers.
///
/// # Errors
/// When the connection fails, or the response is not HTTP.
pub fn request_with(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> io::Result<HttpResponse> {
    let host = address;
    Request {
        host,
        method,
        path,
        headers,
        body,
    }
    .send(connect(address)?)
}

/// Sends a request and returns the open connection. The caller reads the response.
///
/// # Errors
/// When the connection fails.
pub fn open(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> io::Result<TcpStream> {
    let host = address;
    let mut stream = connect(address)?;
    Request {
        host,
        method,
        path,
        headers,
        body,
    }
    .write(&mut stream, "")?;
    Ok(stream)
}

/// Connects to `host:port` with timeouts for reads and writes.
///
/// # Errors
/// When the connection fails.
pub fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// A request that can be sent over any connection.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The value of the `Host` header.
    pub host: &'a str,
    /// The method.
    pub method: &'a str,
    /// The path, with its query.
    pub path: &'a str,
    /// Additional headers.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body.
    pub body: &'a str,
}

impl Request<'_> {
    /// Sends the request and reads the response until the server closes the connection.
    ///
    /// # Errors
    /// When the connection breaks, or the response is not HTTP.
    pub fn send(self, mut stream: impl Read + Write) -> io::Result<HttpResponse> {
        self.write(&mut stream, CLOSE)?;
        let mut raw = Vec::new();
        stream.read_to_end(&mut raw)?;
        parse(&raw).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "not an HTTP answer"))
    }

    /// Sends the request and reads until the response contains a complete chunk of the body, or the
    /// whole body. This returns the beginning of a streamed response without waiting for its end.
    ///
    /// # Errors
    /// When the connection breaks, or nothing arrives.
    pub fn begin(self, mut stream: impl Read + Write) -> io::Result<HttpResponse> {
        self.write(&mut stream, CLOSE)?;
        let (mut raw, mut piece) = (Vec::new(), [0; 4096]);
        loop {
            let length = stream.read(&mut piece)?;
            raw.extend_from_slice(&piece[..length]);
            if let Some(answer) = parse_partial(&raw, length == 0) {
                return Ok(answer);
            }
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    fn write(self, stream: &mut impl Write, first: &str) -> io::Result<()> {
        let Self {
            host,
            method,
            path,
            headers,
            body,
        } = self;
        let line = |(name, value): &(&str, &str)| format!("{name}: {value}\r\n");
        let headers: String = headers.iter().map(line).collect();
        let length = body.len();
        // Send the whole request in one write, because a second write could wait for a delayed TCP
        // acknowledgement.
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\n{first}{headers}Content-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes())?;
        stream.flush()
    }
}

/// Parses a response that may be incomplete. At least one chunk of the body, or the whole body,
/// must have arrived.
fn parse_partial(raw: &[u8], ended: bool) -> Option<HttpResponse> {
    let closed = parse(&[raw, LAST_CHUNK].concat());
    let chunks = closed.filter(|answer| {
        answer.header("transfer-encoding") == Some("chunked") && !answer.body.is_empty()
    });
    chunks.or_else(|| {
        parse(raw).filter(|answer| {
            let length = answer.header("content-length");
            ended || length.is_some_and(|length| length.parse() == Ok(answer.body.len()))
        })
    })
}

fn parse(raw: &[u8]) -> Option<HttpResponse> {
    let split = raw.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head = std::str::from_utf8(&raw[..split]).ok()?;
    let mut lines = head.split("\r\n");
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let body = &raw[split + 4..];
    let chunked = headers
        .iter()
        .any(|(name, value)| name == "transfer-encoding" && value == "chunked");
    let body = if chunked {
        unchunk(body)?
    } else {
        body.to_vec()
    };
    Some(HttpResponse {
        status,
        headers,
        body: String::from_utf8_lossy(&body).into_owned(),
    })
}

fn unchunk(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut whole = Vec::new();
    loop {
        let end = rest.windows(2).position(|two| two == b"\r\n")?;
        let size = std::str::from_utf8(&rest[..end]).ok()?;
        let size = usize::from_str_radix(size.split(';').next()?, 16).ok()?;
        if size == 0 {
            return Some(whole);
        }
        whole.extend_from_slice(rest.get(end + 2..end + 2 + size)?);
        rest = rest.get(end + 2 + size + 2..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunked_body_is_reassembled() {
        let raw = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
        let answer = parse(raw).unwrap();
        assert_eq!((answer.status, answer.body.as_str()), (200, "abcde"));
    }

    #[test]
    fn streamed_response_is_parsed_after_its_first_chunk() {
        let head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
        assert_eq!(parse_partial(&head, false), None);
        let raw = [&head[..], b"3\r\nabc\r\n"].concat();
        assert_eq!(parse_partial(&raw, false).unwrap().body, "abc");
        assert_eq!(parse_partial(&raw[..raw.len() - 3], true), None);
        let raw = b"HTTP/1.1 403 No\r\nContent-Length: 2\r\n\r\na";
        assert_eq!(parse_partial(raw, false), None);
        assert_eq!(
            parse_partial(&[&raw[..], b"b"].concat(), false)
                .unwrap()
                .body,
            "ab"
        );
    }
}
