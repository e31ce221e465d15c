//! The one error whose code depends on the client's version.
//!
//! etcd's Go client tries another endpoint when a learner refuses a call, but only for the code of
//! its own version: `Unavailable` up to 3.5, and `FailedPrecondition` since.

use super::{ResponseFuture, headers::header};
use crate::error::ApiError;
use http::HeaderMap;
use tonic::Status;

/// Whether a call comes from a Go client before 3.6.
pub fn is_older(headers: &HeaderMap) -> bool {
    let version = header(headers, "client-api-version");
    version.is_some_and(|it| matches!(it.as_bytes(), [b'3', b'.', b'0'..=b'5']))
}

/// Gives a learner's refusal the code that such a client expects.
pub fn with_older_code(response: ResponseFuture) -> ResponseFuture {
    Box::pin(async {
        let response = response.await;
        let status = Status::from_header_map(response.headers());
        match status.as_ref().and_then(ApiError::from_status) {
            Some(error @ ApiError::NotSupportedForLearner) => {
                Status::unavailable(error.text()).into_http()
            }
            _ => response,
        }
    })
}
