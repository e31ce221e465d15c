//! Formats errors from object stores: one line with the cause and the remedy, without secrets.

use crate::secrets;
use http::StatusCode;
use object_store::RetryError;
use std::{error::Error as _, io, path::Path};

/// Why a full backup could not be downloaded. Only damage is a fault of the backup.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub enum FetchError {
    /// The file is missing or damaged.
    Damaged(String),
    /// The file may be intact, but a request failed or it needs another key. Another file may work.
    Inaccessible(String),
    /// This host lacks something, such as space, that it would need for any file.
    Local(String),
}

impl FetchError {
    /// An error of a file in the temporary directory.
    #[must_use]
    pub fn local(path: &Path, error: &io::Error) -> Self {
        Self::Local(format!(
            "{}: {error}; set TMPDIR to a writable directory with space for the backup",
            path.display()
        ))
    }
}

/// A failed request to an object store. The text has the cause and the remedy, and no secrets.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The credentials don't allow the request.
    #[error("{0}")]
    Forbidden(String),
    /// The request has failed for another reason.
    #[error("{0}")]
    Failed(String),
}

/// The most characters kept of an error. A proxy may answer with a whole web page.
const CHARS_MAX: usize = 1000;
const SET_REGION: &str = "set AWS_REGION to the region of the bucket";
/// Remedies, by a phrase in the error. The first match applies.
const REMEDIES: [(&str, &str); 9] = [
    (
        "UnknownIssuer",
        "name the file of the store's CA in AWS_CA_BUNDLE (S3 only) or SSL_CERT_FILE",
    ),
    (
        "CaUsedAsEndEntity",
        "give the store a certificate without CA:TRUE",
    ),
    (
        "InvalidContentType",
        "if the store has no TLS, begin its endpoint with http://",
    ),
    ("redirect without LOCATION", SET_REGION),
    ("AuthorizationHeaderMalformed", SET_REGION),
    ("RequestTimeTooSkewed", "correct the clock of this host"),
    ("NoSuchBucket", "create the bucket or correct the URL"),
    (
        "ContainerNotFound",
        "create the container or correct the URL",
    ),
    (
        "403 Forbidden",
        "check the credentials and their permissions",
    ),
];

/// Converts an error to a [`StoreError`], with its innermost cause, such as a refused certificate.
pub fn store_error(error: object_store::Error) -> anyhow::Error {
    let mut text = error.to_string();
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    if let Some(cause) = causes.last().map(ToString::to_string)
        && !text.contains(&cause)
    {
        text = format!("{text}: {cause}");
    }
    let is_forbidden = status(&error) == Some(StatusCode::FORBIDDEN);
    let text = explain(&secrets::hide(text));
    if is_forbidden {
        StoreError::Forbidden(text).into()
    } else {
        StoreError::Failed(text).into()
    }
}

/// The status with which the store has answered a failed request.
pub fn status(error: &object_store::Error) -> Option<StatusCode> {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.find_map(|cause| cause.downcast_ref::<RetryError>()?.status())
}

/// Whether the store has refused a request for lack of permission.
pub fn is_forbidden(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(StoreError::Forbidden(_)))
}

fn explain(text: &str) -> String {
    let text = without_xml(text);
    let words: Vec<String> = text.split_whitespace().map(without_credentials).collect();
    let line: String = words.join(" ").chars().take(CHARS_MAX).collect();
    match REMEDIES.iter().find(|(phrase, _)| line.contains(phrase)) {
        Some((_, remedy)) => format!("{}; {remedy}", line.trim_end_matches('.')),
        None => line,
    }
}

/// Reduces an XML response to its code and message. Other elements may repeat the session token.
fn without_xml(text: &str) -> String {
    let element = |name: &str| text.split_once(name)?.1.split('<').next();
    match (text.split_once('<'), element("<Code>")) {
        (Some((request, _)), Some(code)) => {
            format!(
                "{request}{code}: {}",
                element("<Message>").unwrap_or_default()
            )
        }
        _ => text.to_owned(),
    }
}

/// If `word` is a URL, removes its user, its password and its query, which may hold a signature.
fn without_credentials(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else {
        return word.to_owned();
    };
    let rest = rest.split_once('?').map_or(rest, |(path, _)| path);
    let rest = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
    format!("{scheme}://{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_contain_no_secrets() {
        let actual = explain("GET https://me:secret@a/b?sig=secret in 1s, why? no");
        assert_eq!(actual, "GET https://a/b in 1s, why? no");
        let response = "400: <?xml?>\n<Error><Code>ExpiredToken</Code><Message>Too\nold.</Message>\
                        <Token-0>secret</Token-0></Error>";
        assert_eq!(explain(response), "400: ExpiredToken: Too old.");
        for end in 0..response.len() {
            assert!(!explain(&response[..end]).contains("secret"));
        }
    }
}
