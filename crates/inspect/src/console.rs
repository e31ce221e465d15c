//! The console's files, which are embedded in the binary, and the gRPC methods that the console may
//! call.

use sternpost_config::ConsoleMode;

/// The headers of every response. The Trusted Types policy makes the browser refuse to insert any
/// string into the page as HTML.
pub const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
];

/// Pairs of an HTTP path and a gRPC path. Only `write` mode exposes a method that changes keys.
pub fn routes(mode: ConsoleMode) -> Vec<(&'static str, &'static str)> {
    let mut routes = vec![
        ("/console/api/Session", "/sternpostpb.Inspect/Session"),
        ("/console/api/Report", "/sternpostpb.Inspect/Report"),
        ("/console/api/Usage", "/sternpostpb.Inspect/Usage"),
        ("/console/api/Browse", "/sternpostpb.Inspect/Browse"),
        ("/console/api/History", "/sternpostpb.Inspect/History"),
        ("/console/api/Watch", "/etcdserverpb.Watch/Watch"),
        (
            "/console/api/LeaseLeases",
            "/etcdserverpb.Lease/LeaseLeases",
        ),
        (
            "/console/api/LeaseTimeToLive",
            "/etcdserverpb.Lease/LeaseTimeToLive",
        ),
        (
            "/console/api/Authenticate",
            "/etcdserverpb.Auth/Authenticate",
        ),
        ("/console/api/UserList", "/etcdserverpb.Auth/UserList"),
        ("/console/api/UserGet", "/etcdserverpb.Auth/UserGet"),
        ("/console/api/RoleList", "/etcdserverpb.Auth/RoleList"),
        ("/console/api/RoleGet", "/etcdserverpb.Auth/RoleGet"),
    ];
    if mode == ConsoleMode::Write {
        routes.push(("/console/api/Txn", "/etcdserverpb.KV/Txn"));
    }
    routes
}

/// The content type and the content of a file below `/console/`.
pub fn file(name: &str) -> Option<(&'static str, &'static str)> {
    const SCRIPT: &str = "text/javascript; charset=utf-8";
    Some(match name {
        "" => (
            "text/html; charset=utf-8",
            include_str!("../console/index.html"),
        ),
        "style.css" => (
            "text/css; charset=utf-8",
            include_str!("../console/style.css"),
        ),
        "icon.svg" => ("image/svg+xml", include_str!("../console/icon.svg")),
        "kubernetes.txt" => (
            "text/plain; charset=utf-8",
            include_str!("../console/kubernetes.txt"),
        ),
        "main.js" => (SCRIPT, include_str!("../console/main.js")),
        "api.js" => (SCRIPT, include_str!("../console/api.js")),
        "dom.js" => (SCRIPT, include_str!("../console/dom.js")),
        "text.js" => (SCRIPT, include_str!("../console/text.js")),
        "formats.js" => (SCRIPT, include_str!("../console/formats.js")),
        "kubernetes.js" => (SCRIPT, include_str!("../console/kubernetes.js")),
        "overview.js" => (SCRIPT, include_str!("../console/overview.js")),
        "keys.js" => (SCRIPT, include_str!("../console/keys.js")),
        "key.js" => (SCRIPT, include_str!("../console/key.js")),
        "usage.js" => (SCRIPT, include_str!("../console/usage.js")),
        "access.js" => (SCRIPT, include_str!("../console/access.js")),
        _ => return None,
    })
}
