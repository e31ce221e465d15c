//! `/debug/vars`: serves the same variables as etcd, except for Go's memory statistics.

use super::reply;
use crate::services::Services;
use axum::{body::Body, extract::State};
use http::{HeaderValue, Method, Response, StatusCode};
use rlimit::Resource;
use serde_json::{Value, json};
use std::sync::Arc;
use sternpost_process::logging;

/// Answers with one variable per line, like Go's `expvar`.
pub async fn vars(State(services): State<Arc<Services>>, method: Method) -> Response<Body> {
    if method != Method::GET {
        return reply::method_not_allowed();
    }
    let command_line: Vec<String> = std::env::args_os()
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let command_line = logging::arguments(command_line.iter().map(String::as_str));
    let files = Resource::NOFILE.get().map_or(0, |(soft, _)| soft);
    let vars = [
        ("cmdline", json!(command_line)),
        ("file_descriptor_limit", json!(files)),
        ("raft.status", raft_status(&services)),
    ];
    let lines = vars.map(|(name, value)| format!("{}: {value}", Value::from(name)));
    let kind = HeaderValue::from_static("application/json; charset=utf-8");
    let page = format!("{{\n{}\n}}\n", lines.join(",\n"));
    reply::with_type(StatusCode::OK, kind, page)
}

/// The raft status with etcd's field names. The progress of the followers is omitted; the
/// leader's metrics show it.
fn raft_status(services: &Services) -> Value {
    let node = &services.member.node;
    let (status, own) = (node.status(), node.identity().member_id);
    let leader = status.leadership.leader;
    let state = match leader {
        Some(leader) if leader == own => "StateLeader",
        Some(_) => "StateFollower",
        None => "StateCandidate",
    };
    json!({
        "id": format!("{own:x}"),
        "term": status.leadership.term,
        "commit": status.committed_index,
        "lead": format!("{:x}", leader.unwrap_or(0)),
        "raftState": state,
        "applied": status.applied_index,
    })
}
