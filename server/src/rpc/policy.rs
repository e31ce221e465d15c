//! The access policy of each method: which callers may use it at all, whatever the request
//! contains.
//!
//! The table is explicit and defaults to `root`, so that a new method without a row isn't open by
//! accident.

/// Access policy of a method while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodPolicy {
    /// The required permission depends on the request, so the handler checks it.
    PerRequest,
    /// Any authenticated user.
    AnyUser,
    /// Only users with the role `root`.
    Root,
}

/// The access policy of a method, as in etcd.
pub fn method_policy(path: &str) -> MethodPolicy {
    let (service, method) = path.rsplit_once('/').unwrap_or((path, ""));
    match (service, method) {
        ("/etcdserverpb.KV", "Compact") => MethodPolicy::Root,
        ("/etcdserverpb.Lease", "LeaseRevoke") => MethodPolicy::AnyUser,
        ("/etcdserverpb.Maintenance", "Status") => MethodPolicy::AnyUser,
        ("/etcdserverpb.Maintenance", "Alarm") => MethodPolicy::PerRequest,
        ("/sternpostpb.Inspect", "Browse" | "Search" | "History" | "Session" | "Terms") => {
            MethodPolicy::AnyUser
        }
        // For keys, leases, watches, members and users, the permission depends on the request. Some
        // of these requests, such as `Authenticate`, are sent before the client has authenticated.
        ("/etcdserverpb.KV" | "/etcdserverpb.Watch" | "/etcdserverpb.Lease", _)
        | ("/etcdserverpb.Cluster" | "/etcdserverpb.Auth", _)
        | ("/v3lockpb.Lock" | "/v3electionpb.Election" | "/grpc.health.v1.Health", _) => {
            MethodPolicy::PerRequest
        }
        _ => MethodPolicy::Root,
    }
}

/// Whether a learner serves this method. A learner serves `Range` only if the read is serializable,
/// but that condition is checked later, when the read is executed.
pub fn is_for_learners(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.Maintenance/Status"
            | "/etcdserverpb.Maintenance/Snapshot"
            | "/etcdserverpb.KV/Range"
    ) || path.starts_with("/sternpostpb.Inspect/")
}

/// Whether any member can answer this method. The others are about the member that is called.
pub fn needs_cluster(path: &str) -> bool {
    let local = [
        "/etcdserverpb.Maintenance/",
        "/sternpostpb.Inspect/",
        "/grpc.health.",
    ];
    path == "/etcdserverpb.Maintenance/Alarm" || !local.iter().any(|it| path.starts_with(it))
}

/// Whether the answer to this method may have keys, values or leases from the called member's store.
pub fn reads_data(path: &str) -> bool {
    let (service, method) = path.rsplit_once('/').unwrap_or((path, ""));
    matches!(
        (service, method),
        ("/etcdserverpb.KV", "Range" | "RangeStream" | "Txn")
            | ("/etcdserverpb.Lease", "LeaseTimeToLive" | "LeaseLeases")
            | ("/etcdserverpb.Maintenance", "Snapshot")
            | ("/sternpostpb.Inspect", "Browse" | "Search" | "History")
            | (
                "/etcdserverpb.Watch" | "/v3lockpb.Lock" | "/v3electionpb.Election",
                _
            )
    )
}

/// Whether a call may be the read of `etcdctl endpoint health`, which many liveness probes run.
/// `message` is the request, once it has arrived.
pub fn may_read_health(path: &str, message: Option<&[u8]>) -> bool {
    path == "/etcdserverpb.KV/Range" && message.is_none_or(|it| it == b"\x0a\x06health")
}

/// Whether this method may use the memory reserve: keep-alives, health checks, and operators' calls
/// with their logins.
pub fn is_vital(path: &str) -> bool {
    !needs_cluster(path)
        || path.starts_with("/etcdserverpb.Cluster/")
        || path.starts_with("/sternpostpb.")
        || ["/LeaseKeepAlive", "/Alarm", "/Compact", "/Authenticate"]
            .iter()
            .any(|it| path.ends_with(it))
}

/// Whether a member that sheds its clients serves some of these calls. The handler then decides.
pub fn sheds_in_handler(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.KV/Range"
            | "/etcdserverpb.Cluster/MemberList"
            | "/etcdserverpb.Auth/Authenticate"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_methods_require_root() {
        for path in [
            "/etcdserverpb.Maintenance/Snapshot",
            "/etcdserverpb.Maintenance/Defragment",
            "/etcdserverpb.KV/Compact",
            "/etcdserverpb.New/Method",
            "/x",
            "",
        ] {
            assert_eq!(method_policy(path), MethodPolicy::Root, "{path}");
        }
        assert_eq!(
            method_policy("/etcdserverpb.Maintenance/Status"),
            MethodPolicy::AnyUser
        );
        assert_eq!(
            method_policy("/etcdserverpb.KV/Range"),
            MethodPolicy::PerRequest
        );
    }
}
