//! Protects browser users. This module restricts cross-origin requests (CORS), and checks the
//! `Host` header to prevent DNS rebinding.

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Request, header};
use sternpost_config::Config;

/// The lists of `--cors` and `--host-whitelist`.
pub struct OriginPolicy {
    origins: Vec<String>,
    hosts: Vec<String>,
}

impl OriginPolicy {
    /// Reads the flags.
    pub fn new(config: &Config) -> Self {
        Self {
            origins: config.cors.clone(),
            hosts: config.host_whitelist.clone(),
        }
    }

    /// Returns the origin to allow in the response, or an error text if the host is rejected. With
    /// TLS, every host is accepted. DNS rebinding can't succeed in that case, because the
    /// certificate doesn't match the attacker's host name.
    pub fn check(
        &self,
        request: &Request<Body>,
        is_encrypted: bool,
    ) -> Result<Option<HeaderValue>, String> {
        let host = host(request);
        if !is_encrypted && !is_listed(&self.hosts, host) {
            return Err(format!(
                "The Host header of this request is not in the list of allowed hosts, which protects \
                 browsers against DNS rebinding.\nTo allow it, start the server with \
                 --host-whitelist={host:?}.\n"
            ));
        }
        if self.origins.iter().any(|origin| origin == "*") {
            return Ok(Some(HeaderValue::from_static("*")));
        }
        let origin = request.headers().get(header::ORIGIN);
        Ok(origin
            .filter(|origin| {
                origin
                    .to_str()
                    .is_ok_and(|origin| is_listed(&self.origins, origin))
            })
            .cloned())
    }
}

fn is_listed(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|listed| listed == "*" || listed == name)
}

/// The requested host name without its port.
fn host(request: &Request<Body>) -> &str {
    let given = request
        .headers()
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let given = given
        .or_else(|| {
            request
                .uri()
                .authority()
                .map(|authority| authority.as_str())
        })
        .unwrap_or_default();
    if let Some((host, _)) = given
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'))
    {
        return host;
    }
    given.rsplit_once(':').map_or(given, |(host, _)| host)
}

/// Adds the CORS headers that let a browser read the response.
pub fn allow(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_METHODS,
        HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
    );
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_HEADERS,
        HeaderValue::from_static("accept, content-type, authorization"),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_with(host: &str, origin: &str) -> Request<Body> {
        Request::builder()
            .header("host", host)
            .header("origin", origin)
            .body(Body::empty())
            .unwrap()
    }

    fn policy(origins: &[&str], hosts: &[&str]) -> OriginPolicy {
        let owned = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        OriginPolicy {
            origins: owned(origins),
            hosts: owned(hosts),
        }
    }

    #[test]
    fn wildcards_allow_every_host_and_origin() {
        let origin = policy(&["*"], &["*"])
            .check(&request_with("x:1", "http://y"), false)
            .unwrap();
        assert_eq!(origin.unwrap(), "*");
    }

    #[test]
    fn only_listed_hosts_and_origins_pass() {
        let policy = policy(&["http://a"], &["example.com", "::1"]);
        assert_eq!(
            policy
                .check(&request_with("example.com:2379", "http://a"), false)
                .unwrap()
                .unwrap(),
            "http://a"
        );
        assert!(
            policy
                .check(&request_with("[::1]:2379", "http://b"), false)
                .unwrap()
                .is_none()
        );
        assert!(
            policy
                .check(&request_with("evil.com", "http://a"), true)
                .is_ok()
        );
        let refusal = policy.check(&request_with("evil.com", "http://a"), false);
        let refusal = refusal.err().unwrap();
        assert!(
            refusal.contains("--host-whitelist=\"evil.com\""),
            "{refusal}"
        );
    }
}
