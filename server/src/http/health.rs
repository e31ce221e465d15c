//! The health endpoints `/health`, `/livez` and `/readyz`.

use super::{query, reply};
use crate::{error::ApiError, member::Member, services::Services};
use axum::{body::Body, extract::State};
use chrono::{DateTime, SecondsFormat};
use http::{Method, Response, StatusCode, Uri};
use std::{fmt::Write as _, sync::Arc, time::Duration};
use sternpost_proto::etcdserverpb::{AlarmType, RangeRequest};
use sternpost_raft::ReadIndexError;
use tokio::time::timeout;

/// How often to check for a stuck disk while a health check waits for a read.
const STUCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One of the checks that `/livez` or `/readyz` runs. The check's name is also its sub-path under
/// that endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, member: &Member) -> Result<(), String> {
        match self {
            Self::DataCorruption => match alarm(member, |kind| kind == AlarmType::Corrupt) {
                Some(_) => Err("alarm activated: CORRUPT".to_owned()),
                None => Ok(()),
            },
            Self::SerializableRead => read(member),
            Self::LinearizableRead => {
                linearizable(member).await?;
                read(member)
            }
            Self::NonLearner if member.node.status().is_learner => {
                Err("not supported for learner".to_owned())
            }
            Self::NonLearner => Ok(()),
        }
    }
}

/// A health endpoint with its checks.
#[derive(Clone, Copy)]
pub struct Probe {
    /// `livez` or `readyz`.
    pub kind: &'static str,
    checks: &'static [Check],
}

/// Whether the process is alive and can read its store.
pub const LIVEZ: Probe = Probe {
    kind: "livez",
    checks: &[Check::SerializableRead],
};
/// Whether the member can serve clients.
pub const READYZ: Probe = Probe {
    kind: "readyz",
    checks: &[
        Check::DataCorruption,
        Check::SerializableRead,
        Check::LinearizableRead,
        Check::NonLearner,
    ],
};

impl Probe {
    /// The names of the checks.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        self.checks.iter().map(|check| check.name())
    }

    /// Runs all checks that are not excluded, or only the one named `only`.
    pub async fn answer(
        self,
        member: &Member,
        only: Option<&str>,
        method: &Method,
        uri_query: Option<&str>,
    ) -> Response<Body> {
        if method != Method::GET {
            return reply::method_not_allowed();
        }
        let excluded = if only.is_none() {
            query::values(uri_query, "exclude")
        } else {
            Vec::new()
        };
        let (mut lines, mut healthy) = (String::new(), true);
        for check in self
            .checks
            .iter()
            .filter(|check| only.is_none_or(|name| name == check.name()))
        {
            let name = check.name();
            if excluded.iter().any(|excluded| excluded == name) {
                let _ = writeln!(lines, "[+]{name} excluded: ok");
                continue;
            }
            let result = check.run(member).await;
            self.count(member, name, result.is_ok());
            let _ = match &result {
                Ok(()) => writeln!(lines, "[+]{name} ok"),
                Err(why) => writeln!(lines, "[-]{name} failed: {why}"),
            };
            healthy &= result.is_ok();
        }
        if self.kind == READYZ.kind && only.is_none() {
            lines.push_str(&backups(member));
            if let Some(Err(why)) = member.role.readiness.get().map(|it| it.check()) {
                let _ = writeln!(lines, "[-]membership failed: {why}");
                healthy = false;
            }
        }
        let unknown: Vec<&String> = excluded
            .iter()
            .filter(|name| !self.names().any(|known| known == *name))
            .collect();
        if !unknown.is_empty() {
            tracing::warn!("missing-health-checks" = ?unknown, "some health checks cannot be excluded");
        }
        if !healthy {
            tracing::warn!(
                path = self.kind,
                output = lines,
                "status-code" = 503,
                "Health check error"
            );
            return reply::text(StatusCode::SERVICE_UNAVAILABLE, format!("{lines}\n"));
        }
        let verbose = query::has(uri_query, "verbose");
        reply::text(
            StatusCode::OK,
            if verbose {
                format!("{lines}ok\n")
            } else {
                "ok\n".to_owned()
            },
        )
    }

    fn count(self, member: &Member, name: &str, healthy: bool) {
        let server = &member.metrics.server;
        server
            .healthcheck
            .with_label_values(&[self.kind, name])
            .set(i64::from(healthy));
        let status = if healthy { "success" } else { "error" };
        server
            .healthchecks
            .with_label_values(&[self.kind, name, status])
            .inc();
    }
}

/// A status line for backups, which never affects readiness. Empty if backups aren't configured.
fn backups(member: &Member) -> String {
    let metrics = &member.metrics.backup;
    if member.config.sternpost_backup_url.is_empty() {
        return String::new();
    }
    let state = match DateTime::from_timestamp(metrics.failing_since.get(), 0) {
        Some(since) if since.timestamp() > 0 => {
            let since = since.to_rfc3339_opts(SecondsFormat::Secs, true);
            format!("failing since {since}: see the log of this member")
        }
        _ if metrics.active.get() == 0 => "ok: another member takes them".to_owned(),
        _ if member.mixed().is_some() => "ok: only full backups in mixed mode".to_owned(),
        _ => "ok".to_owned(),
    };
    format!("[+]backups {state}\n")
}

/// `/health`: a JSON object in which `health` is a string, as in etcd.
pub async fn health(
    State(services): State<Arc<Services>>,
    method: Method,
    uri: Uri,
) -> Response<Body> {
    if method != Method::GET {
        return reply::method_not_allowed();
    }
    let member = &services.member;
    let reason = failure_reason(member, uri.query()).await;
    let server = &member.metrics.server;
    match reason {
        None => {
            server.health_success.inc();
            reply::bare(StatusCode::OK, "{\"health\":\"true\",\"reason\":\"\"}")
        }
        Some(reason) => {
            server.health_failures.inc();
            tracing::warn!(output = reason, "status-code" = 503, "/health error");
            let body = serde_json::json!({ "health": "false", "reason": reason });
            reply::text(StatusCode::SERVICE_UNAVAILABLE, format!("{body}\n"))
        }
    }
}

/// The reason why `/health` reports a failure, if any.
async fn failure_reason(member: &Member, uri_query: Option<&str>) -> Option<String> {
    let excluded = query::values(uri_query, "exclude");
    let serializable = query::values(uri_query, "serializable")
        .first()
        .is_some_and(|value| value == "true");
    let raised = alarm(member, |kind| {
        !excluded.iter().any(|name| name == kind.as_str_name())
    });
    if let Some(kind) = raised {
        return Some(match kind {
            AlarmType::Nospace => "ALARM NOSPACE".to_owned(),
            AlarmType::Corrupt => "ALARM CORRUPT".to_owned(),
            AlarmType::None => "ALARM UNKNOWN".to_owned(),
        });
    }
    if member.node.space().is_exhausted() && !excluded.iter().any(|name| name == "NOSPACE") {
        return Some(format!("NOSPACE:{}", sternpost_raft::EXHAUSTED));
    }
    if !serializable {
        if let Some(why) = write_blocked_reason(member) {
            return Some(format!("RANGE ERROR:this member can't write: {why}"));
        }
        if member.node.status().leadership.leader.is_none() {
            return Some("RAFT NO LEADER".to_owned());
        }
        if let Err(error) = linearizable(member).await {
            return Some(format!("RANGE ERROR:{error}"));
        }
    }
    read(member)
        .err()
        .map(|error| format!("RANGE ERROR:{error}"))
}

fn alarm(member: &Member, counts: impl Fn(AlarmType) -> bool) -> Option<AlarmType> {
    let view = member.node.reads().view();
    view.alarms()
        .iter()
        .map(|alarm| alarm.alarm())
        .find(|kind| counts(*kind))
}

/// The reason why this follower can't write to its disk, if any. Always `None` on the leader, for
/// this reason: a leader that can't write transfers leadership if another member can write. If no
/// member can, it remains the leader and still serves reads.
fn write_blocked_reason(member: &Member) -> Option<String> {
    let leads = member.leadership.leading_term().is_some();
    member.node.stuck().filter(|_| !leads)
}

async fn linearizable(member: &Member) -> Result<(), String> {
    if let Some(why) = member.shedding.report() {
        return Err(why);
    }
    let read = timeout(member.config.request_timeout(), member.node.read_index());
    tokio::select! {
        biased;
        why = until_stuck(member) => Err(format!("this member can't write: {why}")),
        read = read => match read {
            // After the read, which makes the list of members current.
            Ok(Ok(())) if member.is_joining() => Err("this member has no vote yet".to_owned()),
            Ok(Ok(())) if *member.node.endpoint().guard().may_have_rival.borrow() => Err("this member is still starting".to_owned()),
            Ok(Ok(())) => Ok(()),
            // A client's read gets a timeout here, as in etcd, but an operator needs the reason.
            Ok(Err(ReadIndexError::NoLeader)) => Err(ApiError::NoLeader.text().to_owned()),
            _ if !member.leadership.has_leader() => Err(ApiError::NoLeader.text().to_owned()),
            Ok(Err(error)) => Err(ApiError::from(error).text().to_owned()),
            Err(_) => Err(ApiError::Timeout.text().to_owned()),
        },
    }
}

/// Returns once this member is a follower that can't write to its disk. In that state, a
/// linearizable read would only time out.
async fn until_stuck(member: &Member) -> String {
    loop {
        if let Some(why) = write_blocked_reason(member) {
            return why;
        }
        tokio::time::sleep(STUCK_POLL_INTERVAL).await;
    }
}

/// Reads one key, to check that the store responds.
fn read(member: &Member) -> Result<(), String> {
    let request = RangeRequest {
        key: bytes::Bytes::from_static(b"a"),
        keys_only: true,
        limit: 1,
        ..RangeRequest::default()
    };
    member
        .node
        .reads()
        .view()
        .range(&request)
        .map(drop)
        .map_err(|error| error.to_string())
}
