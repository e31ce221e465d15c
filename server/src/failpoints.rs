//! Control of failpoints through the environment and HTTP, compatible with etcd's gofail. This
//! module exists only in builds with the feature `testing`, which `make release` doesn't enable.
//!
//! `GOFAIL_FAILPOINTS="name=terms;name=terms"` arms failpoints at startup. The terms say what a
//! failpoint does when it is reached, in gofail's syntax. `GOFAIL_HTTP` is a loopback address for
//! HTTP control:
//!
//! | request | effect |
//! |---|---|
//! | `GET /` | lists all failpoints as `name=terms` |
//! | `GET /name` | returns the terms of one failpoint |
//! | `GET /name/count` | returns how often it was reached since it was armed |
//! | `PUT /name` | arms it with the terms in the body |
//! | `DELETE /name` | disarms it |

use anyhow::anyhow;
use axum::{
    Router,
    extract::{DefaultBodyLimit, Path},
    routing::get,
};
use http::StatusCode;
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use std::{fmt::Write as _, io, net, time::Duration};
use sternpost_process::logging::FATAL;
use sternpost_storage::failpoints::{self, ArmError};
use tokio::net::TcpListener;

/// Variable with the failpoints to arm at startup.
const ARMED: &str = "GOFAIL_FAILPOINTS";

/// Variable with the address for HTTP control.
const ADDRESS: &str = "GOFAIL_HTTP";

/// If this variable is set, the member supports one more feature level, like a future version.
const NEXT_VERSION: &str = "GOFAIL_NEXT_VERSION";

/// Size limit for the failpoint terms in a request body. Real terms are far shorter.
const TERMS_BYTES_MAX: usize = 4096;

/// Requests are served one at a time, so each has a time limit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after a failed `accept`, so that the loop doesn't spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Exit code after a panic at a failpoint.
const EXIT_FATAL: i32 = 1;

/// Arms the failpoints that the environment lists, and starts HTTP control if an address is set. If
/// a variable is invalid, the error describes the problem.
pub fn start(variables: &[(String, String)]) -> anyhow::Result<()> {
    failpoints::on_panic(end);
    let value = |wanted: &str| {
        let found = variables.iter().find(|(name, _)| name == wanted);
        found
            .map(|(_, value)| value.trim())
            .filter(|value| !value.is_empty())
    };
    if value(NEXT_VERSION).is_some() {
        sternpost_storage::feature_level::play_next_version();
    }
    if let Some(all) = value(ARMED) {
        arm_all(all)?;
    }
    if let Some(address) = value(ADDRESS) {
        listen(address).map_err(|error| anyhow!("{ADDRESS}={address}: {error}"))?;
    }
    Ok(())
}

/// A panic at a failpoint ends the process without cleanup, like a crash.
#[expect(unsafe_code, reason = "only libc exits without clean-up")]
fn end(point: &str) -> ! {
    tracing::error!(target: FATAL, point, "a failpoint ends this process");
    sternpost_process::sockets::hang_up();
    // SAFETY: `_exit` ends the process and touches no memory.
    unsafe { libc::_exit(EXIT_FATAL) }
}

fn arm_all(all: &str) -> anyhow::Result<()> {
    for one in all.split(';').map(str::trim).filter(|one| !one.is_empty()) {
        let (name, terms) = one
            .split_once('=')
            .ok_or_else(|| anyhow!("{ARMED}: {one:?} is not of the form name=terms"))?;
        failpoints::arm(name.trim(), terms).map_err(|error| anyhow!("{ARMED}: {error}"))?;
    }
    Ok(())
}

/// Starts HTTP control on a dedicated thread, so that neither sleeping failpoints nor client
/// requests can block it. The thread runs until the process exits.
fn listen(address: &str) -> io::Result<()> {
    let listener = net::TcpListener::bind(&*loopback(address)?)?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?.to_string();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let serving = move || runtime.block_on(serve(listener));
    std::thread::Builder::new()
        .name("failpoints".into())
        .spawn(serving)?;
    tracing::warn!(address, "failpoints: HTTP control is listening");
    Ok(())
}

/// Only loopback addresses are allowed, because any caller can kill the process.
fn loopback(address: &str) -> io::Result<Vec<net::SocketAddr>> {
    let found: Vec<_> = net::ToSocketAddrs::to_socket_addrs(address)?.collect();
    if found.iter().all(|found| found.ip().is_loopback()) {
        Ok(found)
    } else {
        Err(io::Error::other(
            "it must be a loopback address, such as 127.0.0.1:22381, because any caller can kill this process",
        ))
    }
}

async fn serve(listener: net::TcpListener) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "failpoints: HTTP control can't start"),
    };
    let service = TowerToHyperService::new(router());
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        let call = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service.clone());
        // Errors and timeouts are ignored: the caller is gone or too slow to read a response.
        let _ = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
    }
}

fn router() -> Router {
    Router::new()
        .route("/", get(list))
        .route("/{name}", get(show).put(arm).delete(disarm))
        .route("/{name}/count", get(count))
        .layer(DefaultBodyLimit::max(TERMS_BYTES_MAX))
}

type Refusal = (StatusCode, String);

fn refusal(error: ArmError) -> Refusal {
    let code = match error {
        ArmError::Unknown(_) => StatusCode::NOT_FOUND,
        ArmError::Terms(_) => StatusCode::BAD_REQUEST,
    };
    (code, format!("{error}\n"))
}

async fn list() -> String {
    let mut lines = String::new();
    for (name, terms) in failpoints::list() {
        let _ = writeln!(lines, "{name}={terms}");
    }
    lines
}

async fn show(Path(name): Path<String>) -> Result<String, Refusal> {
    let all = failpoints::list();
    let found = all.into_iter().find(|(known, _)| *known == name);
    let (_, terms) = found.ok_or_else(|| refusal(ArmError::Unknown(name)))?;
    Ok(terms + "\n")
}

async fn count(Path(name): Path<String>) -> Result<String, Refusal> {
    let passed = failpoints::passed(&name).map_err(refusal)?;
    Ok(passed.to_string())
}

async fn arm(Path(name): Path<String>, terms: String) -> Result<StatusCode, Refusal> {
    failpoints::arm(&name, &terms).map_err(refusal)?;
    tracing::warn!(point = name, terms, "failpoint armed");
    Ok(StatusCode::NO_CONTENT)
}

async fn disarm(Path(name): Path<String>) -> Result<StatusCode, Refusal> {
    failpoints::disarm(&name).map_err(refusal)?;
    tracing::warn!(point = name, "failpoint disarmed");
    Ok(StatusCode::NO_CONTENT)
}
