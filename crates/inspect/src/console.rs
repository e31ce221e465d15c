//! The console's files, which are embedded in the binary, and the gRPC methods that the console may
//! call.

use sternpost_config::ConsoleMode;

/// The headers of every response. The Trusted Types policy makes the browser refuse to insert any
/// string into the page as HTML.
pub const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
    // Without this header, nginx holds back the events of a watch.
    ("x-accel-buffering", "no"),
];

/// Pairs of an HTTP path and a gRPC path, for methods that are listed by service.
macro_rules! methods {
    ($($service:literal: $($method:ident)+;)+) => {
        &[$($((
            concat!("/console/api/", stringify!($method)),
            concat!("/", $service, "/", stringify!($method)),
        ),)+)+]
    };
}

const READS: &[(&str, &str)] = methods! {
    "sternpostpb.Inspect": Session Report Usage Backups Browse Search History;
    "etcdserverpb.KV": RangeStream;
    "etcdserverpb.Watch": Watch;
    "etcdserverpb.Lease": LeaseLeases LeaseTimeToLive;
    "etcdserverpb.Auth": Authenticate UserList UserGet RoleList RoleGet;
};

const WRITES: &[(&str, &str)] = methods! {
    "etcdserverpb.KV": Txn;
    "etcdserverpb.Lease": LeaseGrant LeaseKeepAlive LeaseRevoke;
    "etcdserverpb.Auth": UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole
        RoleAdd RoleDelete RoleGrantPermission RoleRevokePermission;
};

/// Pairs of an HTTP path and a gRPC path. Only `write` mode exposes methods that change anything.
pub fn routes(mode: ConsoleMode) -> Vec<(&'static str, &'static str)> {
    match mode == ConsoleMode::Write {
        true => [READS, WRITES].concat(),
        false => READS.to_vec(),
    }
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
