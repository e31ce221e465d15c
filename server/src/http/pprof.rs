//! `/debug/pprof/`: CPU profiles, with the parameters and errors of Go's `net/http/pprof`. As in
//! etcd, only client URLs serve them, and the caller needs no token.

use super::{query, reply};
use axum::{Router, body::Body, routing::any};
use http::{HeaderValue, Method, Response, StatusCode, Uri, header::CONTENT_DISPOSITION};
use std::time::Duration;
use sternpost_config::{Config, LogLevel};
use sternpost_telemetry::profile;

const INDEX_PATH: &str = "/debug/pprof/";
const INDEX: &str = "<!doctype html>\n<title>/debug/pprof/</title>\n\
    <p><a href=\"profile\">profile</a>: a CPU profile of the next 30 seconds, for \
    <code>go tool pprof</code>. The parameter <code>seconds</code> sets another duration.</p>\n";
const DEFAULT_SECS: u64 = 30;

/// The routes, if they are enabled. As in etcd, starting with `--log-level=debug` enables them too.
pub fn routes<S: Clone + Send + Sync + 'static>(config: &Config) -> Router<S> {
    if !config.enable_pprof && config.log_level != LogLevel::Debug {
        return Router::new();
    }
    Router::new()
        .route("/debug/pprof", any(redirect))
        .route(INDEX_PATH, any(index))
        .route("/debug/pprof/profile", any(cpu))
        .route("/debug/pprof/{*name}", any(unknown))
}

async fn redirect(method: Method) -> Response<Body> {
    reply::redirect(&method, INDEX_PATH)
}

async fn index() -> Response<Body> {
    let html = HeaderValue::from_static("text/html; charset=utf-8");
    reply::with_type(StatusCode::OK, html, INDEX)
}

async fn cpu(uri: Uri) -> Response<Body> {
    match profile::cpu(duration(uri.query())).await {
        Ok(profile) => {
            let binary = HeaderValue::from_static("application/octet-stream");
            let mut response = reply::with_type(StatusCode::OK, binary, profile);
            let file = HeaderValue::from_static("attachment; filename=\"profile\"");
            response.headers_mut().insert(CONTENT_DISPOSITION, file);
            response
        }
        Err(why) => error(
            StatusCode::INTERNAL_SERVER_ERROR,
            &format!("Could not enable CPU profiling: {why}"),
        ),
    }
}

async fn unknown() -> Response<Body> {
    error(StatusCode::NOT_FOUND, "Unknown profile")
}

fn duration(query: Option<&str>) -> Duration {
    let given = query::values(query, "seconds");
    let secs = given.first().and_then(|text| text.parse::<u64>().ok());
    Duration::from_secs(secs.filter(|secs| *secs > 0).unwrap_or(DEFAULT_SECS))
}

/// The header makes `go tool pprof` print the text.
fn error(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = reply::text(status, format!("{text}\n"));
    response
        .headers_mut()
        .insert("x-go-pprof", HeaderValue::from_static("1"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_duration_means_the_default() {
        assert_eq!(duration(Some("seconds=5&seconds=6")).as_secs(), 5);
        for query in ["", "seconds", "seconds=0", "seconds=-1", "seconds=1.5"] {
            assert_eq!(duration(Some(query)).as_secs(), DEFAULT_SECS, "{query}");
        }
    }
}
