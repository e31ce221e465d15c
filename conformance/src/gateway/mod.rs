//! A client of the JSON gateway, over HTTP and WebSockets.
//!
//! Server-specific values in responses, such as ids, are replaced with placeholders, so that the
//! responses of two servers can be compared directly.
//!
//! * [`generate`]: random requests;
//! * [`StreamedResponses`]: streaming calls over HTTP;
//! * [`versions`]: the differences between etcd's versions;
//! * [`websocket`]: streaming calls over WebSockets.

pub mod generate;
mod mask;
mod stream;
pub mod versions;
pub mod websocket;

use crate::{http, target::Target};
use mask::{has_syntax_error, mask, mask_wording};
use serde_json::Value;

pub use stream::StreamedResponses;

/// The response headers that tests compare between two servers.
const HEADERS: [&str; 4] = [
    "content-type",
    "grpc-metadata-content-type",
    "www-authenticate",
    "access-control-allow-origin",
];

/// A response, without the values that differ between any two servers.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewayResponse {
    /// The HTTP status.
    pub status: u16,
    /// The headers from `HEADERS` that the response contains, with their values.
    pub headers: Vec<(&'static str, String)>,
    /// The body as JSON, or as text if it isn't JSON.
    pub body: Value,
}

/// Sends a POST request.
///
/// # Panics
/// When there is no HTTP response.
pub fn post(target: &Target, path: &str, body: &str) -> GatewayResponse {
    send_request(target, "POST", path, &[], body)
}

/// Sends a request with any method and headers.
///
/// # Panics
/// When there is no HTTP response.
pub fn send_request(
    target: &Target,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> GatewayResponse {
    let answer = http::request_with(target.endpoint(), method, path, headers, body);
    let answer = answer.unwrap_or_else(|error| {
        let name = target.name();
        panic!("{name}: {method} {path} {body}: {error}")
    });
    let headers = HEADERS.into_iter();
    let headers =
        headers.filter_map(|name| answer.header(name).map(|value| (name, value.to_owned())));
    let is_malformed = has_syntax_error(body);
    let mut body =
        serde_json::from_str(&answer.body).map_or_else(|_| Value::from(answer.body.as_str()), mask);
    if is_malformed {
        mask_wording(&mut body);
    }
    GatewayResponse {
        status: answer.status,
        headers: headers.collect(),
        body,
    }
}
