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
    "sternpostpb.Inspect": Session Report Usage Backups Browse Search History Traffic Limits;
    "etcdserverpb.KV": RangeStream;
    "etcdserverpb.Watch": Watch;
    "etcdserverpb.Lease": LeaseLeases LeaseTimeToLive;
    "etcdserverpb.Auth": Authenticate UserList UserGet RoleList RoleGet;
};

const WRITES: &[(&str, &str)] = methods! {
    "sternpostpb.Inspect": ChangeLimits;
    "etcdserverpb.KV": Txn;
    "etcdserverpb.Lease": LeaseGrant LeaseKeepAlive LeaseRevoke;
    "etcdserverpb.Auth": UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole
        RoleAdd RoleDelete RoleGrantPermission RoleRevokePermission AuthEnable;
};

/// Pairs of an HTTP path and a gRPC path. Only `write` mode exposes methods that change anything.
pub fn routes(mode: ConsoleMode) -> Vec<(&'static str, &'static str)> {
    if mode == ConsoleMode::Write {
        [READS, WRITES].concat()
    } else {
        READS.to_vec()
    }
}

/// Pairs of a name and the content of that file.
macro_rules! files {
    ($($name:literal)+) => {
        &[$(($name, include_str!(concat!("../console/", $name))),)+]
    };
}

const FILES: &[(&str, &str)] = files! {
    "index.html" "style.css" "icon.svg" "kubernetes.txt"
    "api.js" "changes.js" "dialog.js" "difference.js" "dom.js" "editor.js" "formats.js" "key.js"
    "keys.js" "kubernetes.js" "leases.js" "limits.js" "main.js" "overview.js" "permissions.js"
    "poll.js" "search.js" "sign-in.js" "syntax.js" "text.js" "top.js" "transfer.js" "tree.js"
    "usage.js" "users.js" "value.js" "writes.js"
    "vendor/LICENSES.txt" "vendor/diff.min.js" "vendor/js-yaml.umd.min.js"
    "vendor/prism-core.min.js" "vendor/prism-json.min.js" "vendor/prism-yaml.min.js"
};

/// The content type and the content of a file below `/console/`.
pub fn file(name: &str) -> Option<(&'static str, &'static str)> {
    let name = if name.is_empty() { "index.html" } else { name };
    let (_, content) = FILES.iter().find(|file| file.0 == name)?;
    let kind = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some((kind, *content))
}
