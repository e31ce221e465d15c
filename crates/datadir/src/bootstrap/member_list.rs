//! Fetches the member list from the members in `--initial-cluster`, before this member's raft node
//! exists.

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::time::Duration;
use sternpost_proto::internal::{MembersRequest, MembersResponse};
use sternpost_raft::peer::{Caller, GrpcTransport, Purpose, Route, Transport as _};

/// Asks all members in parallel; returns the responses that arrive in time.
pub fn fetch_all(
    members: &GrpcTransport,
    urls: &[String],
    limit: Duration,
) -> Vec<MembersResponse> {
    fetch(&members.with_idle_timeout(limit), urls, limit, usize::MAX)
}

/// Asks all members in parallel; returns the first response with a non-empty member list.
pub fn fetch_first(
    members: &GrpcTransport,
    urls: &[String],
    limit: Duration,
) -> Option<MembersResponse> {
    let members = members.with_idle_timeout(limit);
    fetch(&members, urls, limit, 1).into_iter().next()
}

fn fetch(
    members: &GrpcTransport,
    urls: &[String],
    limit: Duration,
    wanted: usize,
) -> Vec<MembersResponse> {
    if urls.is_empty() {
        return Vec::new();
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let fetching = async {
        let mut answers: FuturesUnordered<_> = urls
            .iter()
            .map(|url| fetch_one(members, url, limit))
            .collect();
        let mut known = Vec::new();
        while known.len() < wanted
            && let Some(answer) = answers.next().await
        {
            known.extend(answer);
        }
        known
    };
    // Use a separate thread, because the calling thread may already be running a Tokio runtime.
    std::thread::scope(|scope| {
        let worker = scope.spawn(|| match runtime {
            Ok(runtime) => runtime.block_on(fetching),
            Err(_) => Vec::new(),
        });
        worker.join().unwrap_or_default()
    })
}

async fn fetch_one(members: &GrpcTransport, url: &str, limit: Duration) -> Option<MembersResponse> {
    let channel = members.channel(Route {
        caller: Caller::new(0, 0, 0),
        urls: vec![url.to_owned()],
        purpose: Purpose::Control,
    });
    let answer = tokio::time::timeout(limit, channel.members(MembersRequest {})).await;
    match answer {
        Ok(Ok(cluster)) if !cluster.members.is_empty() => Some(cluster),
        Ok(Ok(_)) => None,
        Ok(Err(error)) => {
            tracing::warn!(address = url, %error, "failed to get cluster response");
            None
        }
        Err(_elapsed) => {
            tracing::warn!(address = url, "no cluster response in time");
            None
        }
    }
}
