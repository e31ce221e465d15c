//! Formats errors like grpc-gateway. An error has the fields of both its major versions, because
//! clients written for etcd 3.4 and 3.5 read those that etcd 3.6 has dropped.

use crate::{error::ApiError, rpc::Shed};
use axum::body::Body;
use futures_util::stream;
use http::{HeaderValue, Response, StatusCode, header};
use std::convert::Infallible;
use sternpost_protojson::{Escapes, put_text};
use tonic::{Code, Status};

/// The content type of JSON responses.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The response to a failed call.
pub fn page(status: &Status) -> Response<Body> {
    let mut text = "{\"error\":".to_owned();
    put_text(status.message(), Escapes::Json, &mut text);
    put_status(status, Escapes::Json, &mut text);
    let mut response = with_status(status, text.into());
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_str(status.message())
    {
        let headers = response.headers_mut();
        headers.insert(header::WWW_AUTHENTICATE, message);
    }
    response
}

/// The response to a stream that failed before its first message.
pub fn stream_error_response(status: &Status) -> Response<Body> {
    with_status(status, lines([line(status)]))
}

/// A body with these lines. Like every stream response, it uses chunked encoding.
pub fn lines<const N: usize>(lines: [String; N]) -> Body {
    Body::from_stream(stream::iter(lines.map(Ok::<_, Infallible>)))
}

fn with_status(status: &Status, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = http_status(status.code());
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    if ApiError::from_status(status) == Some(ApiError::UseAnotherMember) {
        response.extensions_mut().insert(Shed);
    }
    response
}

/// The last line of a stream that failed.
pub fn line(status: &Status) -> String {
    let http = http_status(status.code());
    let mut text = format!(
        r#"{{"error":{{"grpc_code":{},"http_code":{},"http_status":"{}""#,
        i32::from(status.code()),
        http.as_u16(),
        http.canonical_reason().unwrap_or("Client Closed Request"),
    );
    put_status(status, Escapes::Html, &mut text);
    text.push_str("}\n");
    text
}

/// Ends an object with the fields of etcd 3.6 and later.
fn put_status(status: &Status, escapes: Escapes, text: &mut String) {
    text.push_str(&format!(",\"code\":{}", i32::from(status.code())));
    if !status.message().is_empty() {
        text.push_str(",\"message\":");
        put_text(status.message(), escapes, text);
    }
    text.push('}');
}

/// The HTTP status for a gRPC code.
fn http_status(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    };
    StatusCode::from_u16(number).expect("all numbers above are valid HTTP statuses")
}
