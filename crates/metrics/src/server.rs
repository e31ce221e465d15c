//! Metrics of the server, the cluster and health checks.

use super::{
    build::{Buckets, Builder},
    families::families,
};

families! {
    /// `etcd_server_*`, `etcd_cluster_version`, alarms and health.
    Server {
        /// 1 if a leader is known.
        has_leader: gauge("etcd_server_has_leader");
        /// 1 if this member is the leader.
        is_leader: gauge("etcd_server_is_leader");
        /// 1 if this member is a learner.
        is_learner: gauge("etcd_server_is_learner");
        /// Leader changes that this member has seen, including the first election.
        leader_changes_seen: counter("etcd_server_leader_changes_seen_total");
        /// Learners promoted while this member was the leader.
        learner_promote_successes: counter("etcd_server_learner_promote_successes");
        /// Refused promotions while this member was the leader, by error message.
        learner_promote_failures: counters("etcd_server_learner_promote_failures", &["Reason"]);
        /// The commit index.
        proposals_committed: gauge("etcd_server_proposals_committed_total");
        /// The index of the last applied entry.
        proposals_applied: gauge("etcd_server_proposals_applied_total");
        /// Heartbeats that this leader sent more than two heartbeat intervals late.
        heartbeats_late: counter("etcd_server_heartbeat_send_failures_total");
        /// Snapshots from other members that are being received or installed.
        snapshots_installing: gauge("etcd_server_snapshot_apply_in_progress_total");
        /// Proposals waiting to be committed.
        proposals_pending: gauge("etcd_server_proposals_pending");
        /// Proposals that failed or timed out.
        proposals_failed: counter("etcd_server_proposals_failed_total");
        /// The effective storage quota in bytes.
        quota_backend_bytes: gauge("etcd_server_quota_backend_bytes");
        /// Applies and reads that took longer than --warning-apply-duration.
        slow_apply: counter("etcd_server_slow_apply_total");
        /// Read index requests that timed out.
        slow_read_indexes: counter("etcd_server_slow_read_indexes_total");
        /// Failed read index requests.
        read_indexes_failed: counter("etcd_server_read_indexes_failed_total");
        /// Leases that expired while this member was the leader.
        lease_expired: counter("etcd_debugging_server_lease_expired_total");
        /// Duration of range requests.
        range_duration: outcomes("etcd_server_range_duration_seconds", Buckets::Doubling(0.0001, 20));
        /// Duration of requests, including the wait for consensus.
        request_duration: requests("etcd_server_request_duration_seconds");
        /// Requests by API version of the client.
        client_requests: clients("etcd_server_client_requests_total");
        /// Successful checks of /health.
        health_success: counter("etcd_server_health_success");
        /// Failed checks of /health.
        health_failures: counter("etcd_server_health_failures");
        /// Last result of each health check: 1 if it succeeded.
        healthcheck: gauges("etcd_server_healthcheck", &["type", "name"]);
        /// Results of each health check.
        healthchecks: counters("etcd_server_healthchecks_total", &["type", "name", "status"]);
        /// Active alarms by member and type.
        alarms: gauges("etcd_debugging_server_alarms", &["server_id", "alarm_type"]);
        /// 1 for each known peer.
        known_peers: gauges("etcd_network_known_peers", &["Local", "Remote"]);
        /// The cluster version, as a label.
        cluster_version: gauges("etcd_cluster_version", &["cluster_version"]);
        /// The etcd version that this server is compatible with, as a label.
        version: gauges("etcd_server_version", &["server_version"]);
        /// The version of Sternpost, as a label.
        build: gauges("sternpost_build_info", &["version"]);
        /// 1 if this member can't write, because a disk is full or doesn't respond.
        is_stuck: gauge("sternpost_member_stuck");
        /// The memory that each cache, the memtables, the queue of events, the pool and each kind of lasting state hold.
        memory: gauges("sternpost_memory_bytes", &["part"]);
        /// The memory limit that the caches and the pool are sized for.
        memory_limit: gauge("sternpost_memory_limit_bytes");
        /// Lines of the audit log that were dropped, because the log's disk was full or too slow.
        audit_lost_lines: counter("sternpost_audit_lost_lines_total");
        /// How much of each quota set with `sternpost limit` is used, in percent. Without `--sternpost-usage`, the prefix is empty, and the fullest quota counts.
        prefix_quotas: gauges("sternpost_prefix_quota_used_percent", &["prefix", "kind"]);
        /// The toolchain of this server, as a label.
        go_version: gauges("etcd_server_go_version", &["server_go_version"]);
        /// This member's ID, as a label.
        id: gauges("etcd_server_id", &["server_id"]);
        /// 1 if the feature gate is enabled.
        feature_enabled: gauges("etcd_server_feature_enabled", &["name", "stage"]);
        /// The revision of users and roles.
        auth_revision: gauge("etcd_debugging_auth_revision");
    }
}
