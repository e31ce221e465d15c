//! Extracts a client's credential from the headers and the certificate of a call.

use crate::credentials::RawCredential;
use http::{HeaderMap, HeaderName, header::AUTHORIZATION};
use std::sync::Arc;

/// The header in which etcd's Go client sends the token.
const TOKEN: HeaderName = HeaderName::from_static("token");
/// A header that only a JSON gateway sets.
const GATEWAY: HeaderName = HeaderName::from_static("grpcgateway-accept");
/// Longer tokens are treated as invalid, which limits the memory that a call's credentials take.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Returns the token. Without a token, returns the common name of the client's certificate if
/// `client_cert_auth` (`--client-cert-auth`) is set. For a call through a JSON gateway, the
/// certificate is ignored, because it identifies the gateway and not the caller.
pub fn extract_credential(
    headers: &HeaderMap,
    certificate_name: Option<&Arc<str>>,
    via_gateway: bool,
    client_cert_auth: bool,
) -> Option<RawCredential> {
    if let Some(token) = headers.get(TOKEN).or_else(|| headers.get(AUTHORIZATION)) {
        let token = String::from_utf8_lossy(token.as_bytes());
        let token = token.strip_prefix("Bearer ").unwrap_or(&token);
        // Replace a token that is too long with an empty one, which is always invalid.
        let token = if token.len() > TOKEN_BYTES_MAX {
            ""
        } else {
            token
        };
        return Some(RawCredential::Token(token.into()));
    }
    let name = certificate_name?;
    let use_certificate = client_cert_auth && !via_gateway && !headers.contains_key(GATEWAY);
    use_certificate.then(|| RawCredential::Certificate(name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    /// Returns the credential that is extracted from `headers` when the client's certificate has
    /// the common name `ops`.
    fn extracted(headers: &[(&'static str, &str)], via_gateway: bool) -> Option<String> {
        let headers = headers.iter().map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_str(value).unwrap(),
            )
        });
        let name = "ops".into();
        let credential = extract_credential(&headers.collect(), Some(&name), via_gateway, true);
        credential.map(|credential| match credential {
            RawCredential::Token(token) => format!("token {token}"),
            RawCredential::Certificate(name) => format!("certificate {name}"),
        })
    }

    #[test]
    fn token_is_read_from_either_header() {
        let token = |headers: &[_]| extracted(headers, false).unwrap();
        assert_eq!(token(&[("token", "a.1")]), "token a.1");
        assert_eq!(token(&[("authorization", "a.1")]), "token a.1");
        assert_eq!(token(&[("authorization", "Bearer a.1")]), "token a.1");
        assert_eq!(token(&[("token", "Bearer a.1")]), "token a.1");
        assert_eq!(
            token(&[("authorization", "a.1"), ("token", "b.2")]),
            "token b.2"
        );
        // An empty token is an invalid one, not a missing one.
        assert_eq!(token(&[("token", "")]), "token ");
        let long = "x".repeat(TOKEN_BYTES_MAX + 1);
        assert_eq!(token(&[("token", &long)]), "token ");
    }

    /// In CVE-2018-16886, etcd authenticated all callers of the gateway with the gateway's own
    /// certificate.
    #[test]
    fn cve_2018_16886_gateway_calls_ignore_the_certificate() {
        assert_eq!(extracted(&[], false).unwrap(), "certificate ops");
        assert_eq!(extracted(&[], true), None);
        assert_eq!(extracted(&[("grpcgateway-accept", "*/*")], false), None);
        assert_eq!(extracted(&[("token", "a.1")], true).unwrap(), "token a.1");
    }

    #[test]
    fn certificate_is_ignored_without_client_cert_auth() {
        let name = "ops".into();
        assert!(extract_credential(&HeaderMap::new(), Some(&name), false, false).is_none());
    }

    #[test]
    fn token_of_the_maximum_length_is_kept() {
        let longest = "x".repeat(TOKEN_BYTES_MAX);
        for value in [longest.clone(), format!("Bearer {longest}")] {
            let token = extracted(&[("authorization", &value)], false);
            assert_eq!(token, Some(format!("token {longest}")));
        }
    }
}
