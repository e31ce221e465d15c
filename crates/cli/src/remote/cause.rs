//! Finds out why a request has failed, and what the user can do.

use super::dial::Dialer;
use std::{error::Error, fmt, io, iter::successors};
use sternpost_process::text::escape;
use sternpost_tls::HandshakeError;
use tonic::{Code, Status};

const NO_TLS: &str = "the server doesn't seem to use TLS: begin the endpoint with http://";
const HANDSHAKE_FAILED: &str =
    "the TLS handshake failed: if the server has no TLS, begin the endpoint with http://";
const CLIENT_CERTIFICATE: &str =
    "the server requires a client certificate that it trusts: check --cert and --key";
/// Explanations, by a phrase in the error of a connection. The first match applies.
const CONNECTION_ERRORS: [(&str, &str); 8] = [
    (
        "Connection refused",
        "no server listens there: start the member, or correct --endpoints",
    ),
    (
        "lookup address",
        "the host name is unknown: correct --endpoints",
    ),
    (
        "UnknownIssuer",
        "the server's certificate is not trusted: name its CA with --cacert",
    ),
    (
        "invalid peer certificate",
        "the server's certificate has expired or doesn't fit this endpoint: renew it, or use one of its names",
    ),
    ("fatal alert", CLIENT_CERTIFICATE),
    ("corrupt message", NO_TLS),
    ("handshake eof", NO_TLS),
    (
        "invalid HTTP",
        "the server is neither etcd nor Sternpost: correct --endpoints",
    ),
];
/// Explanations, by a phrase in the refusal of a server.
const REFUSALS: [(&str, &str); 6] = [
    (
        "user name is empty",
        "authentication is enabled: pass --user with the role root",
    ),
    (
        "authentication failed",
        "the login was refused: check --user and its password",
    ),
    (
        "invalid auth token",
        "the token was refused: renew --auth-jwt-token, or pass --user",
    ),
    ("permission denied", "the user must have the role root"),
    (
        "user name not found",
        "the client certificate names no user: pass --user with the role root",
    ),
    (
        "no password user",
        "the user has no password: pass its --cert and --key",
    ),
];

/// The reason why a request has failed.
pub enum RemoteError {
    /// No member answers at the endpoint.
    Unreachable(String),
    /// The credentials are missing or wrong.
    Denied(String),
    /// The server lacks the method.
    Unimplemented,
    /// The server can't serve the request, but may still serve its metrics.
    Failed(String),
}

impl fmt::Display for RemoteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreachable(text) | Self::Denied(text) | Self::Failed(text) => text,
            Self::Unimplemented => "the server doesn't have etcd's v3 API",
        })
    }
}

/// Explains an error that the server has sent.
pub fn of_response(status: &Status) -> RemoteError {
    let message = escape(status.message().as_bytes());
    // tonic tries to decode the body of an HTTP error, and appends the HTTP status to its complaint.
    if let Some((_, http_status)) = message.split_once("while receiving response with status: ") {
        return only_http(http_status);
    }
    match REFUSALS.iter().find(|(phrase, _)| message.contains(phrase)) {
        Some((_, cause)) => RemoteError::Denied(format!("{cause} ({message})")),
        None if status.code() == Code::Unimplemented => RemoteError::Unimplemented,
        None => RemoteError::Failed(message),
    }
}

fn only_http(seen: &str) -> RemoteError {
    RemoteError::Failed(format!(
        "the server answers HTTP but not gRPC: use one of its --listen-client-urls ({seen})"
    ))
}

/// Explains why `url` doesn't serve gRPC, by its response to HTTP and to TLS. `seen` is the error
/// of the gRPC call.
pub async fn of_connection(dialer: &Dialer, url: &str, seen: &str) -> RemoteError {
    let page = dialer.get(url, "/members", dialer.timeout).await;
    RemoteError::Unreachable(match page {
        Ok(page) if page.headers().contains_key("x-etcd-cluster-id") => {
            "this is the member's peer port: use a client URL, usually with port 2379".to_owned()
        }
        Err(error) if error.kind() == io::ErrorKind::TimedOut => format!(
            "no answer within {:?}: check the network; a member that starts without a quorum \
             answers only at its --listen-metrics-urls, which doctor accepts as endpoints",
            dialer.timeout
        ),
        _ if dialer.speaks_tls(url).await => {
            "the server uses TLS: pass --cacert, or begin the endpoint with https://".to_owned()
        }
        Ok(_) => return only_http(seen),
        Err(error) => {
            let text = innermost(&error);
            let matches = |phrase: &str| text.contains(phrase) || seen.contains(phrase);
            match CONNECTION_ERRORS.iter().find(|(phrase, _)| matches(phrase)) {
                Some((_, cause)) => format!("{cause} ({text})"),
                None if HandshakeError::find(&error).is_some() => {
                    format!("{HANDSHAKE_FAILED} ({text})")
                }
                // With TLS 1.3, the server refuses a client after the handshake, and the alert can
                // get lost in the reset of the connection.
                None if error.kind() == io::ErrorKind::Other && url.starts_with("https") => {
                    format!(
                        "the server closed the connection after the TLS handshake: check --cert and --key ({text})"
                    )
                }
                None => text,
            }
        }
    })
}

/// The text of an error's first cause.
pub fn innermost(error: &(dyn Error + 'static)) -> String {
    let cause = successors(Some(error), |it| (*it).source()).last();
    escape(cause.unwrap_or(error).to_string().as_bytes())
}
