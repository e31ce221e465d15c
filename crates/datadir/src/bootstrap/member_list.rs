//! Fetches the member list from the processes at some peer URLs, whatever their cluster.

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::time::Duration;
use sternpost_proto::internal::{MembersRequest, MembersResponse};
use sternpost_raft::peer::{Caller, GrpcTransport, PeerError, Purpose, Route, Transport as _};

/// Asks the etcd members at some peer URLs. Returns their member list if one answers, and an error
/// if this member can't join them.
pub type AskEtcd<'a> = &'a dyn Fn(&[String]) -> anyhow::Result<Option<MembersResponse>>;

/// Whether the server that has caused `error` may be etcd. Over TLS, etcd 3.5 just closes the
/// connection.
pub fn may_be_etcd(error: &PeerError) -> bool {
    matches!(error, PeerError::ForeignServer | PeerError::Broken(_))
}

/// Asks all members in parallel; returns the responses that arrive in time, and the errors.
pub fn fetch_all(
    members: &GrpcTransport,
    urls: &[String],
    limit: Duration,
) -> (Vec<MembersResponse>, Vec<PeerError>) {
    fetch(&members.with_idle_timeout(limit), urls, limit, usize::MAX)
}

/// Asks all members in parallel; returns the first response with a non-empty member list, or
/// the errors if there is none.
pub fn fetch_first(
    members: &GrpcTransport,
    urls: &[String],
    limit: Duration,
) -> Result<MembersResponse, Vec<PeerError>> {
    let members = members.with_idle_timeout(limit);
    let (known, errors) = fetch(&members, urls, limit, 1);
    known.into_iter().next().ok_or(errors)
}

fn fetch(
    members: &GrpcTransport,
    urls: &[String],
    limit: Duration,
    wanted: usize,
) -> (Vec<MembersResponse>, Vec<PeerError>) {
    if urls.is_empty() {
        return Default::default();
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let fetching = async {
        let mut answers: FuturesUnordered<_> = urls
            .iter()
            .map(|url| fetch_one(members, url, limit))
            .collect();
        let (mut known, mut errors) = (Vec::new(), Vec::new());
        while known.len() < wanted
            && let Some(answer) = answers.next().await
        {
            match answer {
                Ok(cluster) if cluster.members.is_empty() => {}
                Ok(cluster) => known.push(cluster),
                Err(error) => errors.push(error),
            }
        }
        (known, errors)
    };
    // Use a separate thread, because the calling thread may already be running a Tokio runtime.
    std::thread::scope(|scope| {
        let worker = scope.spawn(|| match runtime {
            Ok(runtime) => runtime.block_on(fetching),
            Err(_) => Default::default(),
        });
        worker.join().unwrap_or_default()
    })
}

async fn fetch_one(
    members: &GrpcTransport,
    url: &str,
    limit: Duration,
) -> Result<MembersResponse, PeerError> {
    let answer = async {
        match ask(members, url).await {
            Err(error) => Err(members.explain(url, error).await),
            answer => answer,
        }
    };
    match tokio::time::timeout(limit, answer).await {
        Ok(Ok(cluster)) => Ok(cluster),
        Ok(Err(error @ PeerError::ForeignServer)) => Err(error),
        Ok(Err(error)) => {
            tracing::warn!(address = url, %error, "failed to get cluster response");
            Err(error)
        }
        Err(_elapsed) => {
            tracing::warn!(address = url, "no cluster response in time");
            Err(PeerError::TimedOut)
        }
    }
}

/// One call, without a time limit.
pub async fn ask(members: &GrpcTransport, url: &str) -> Result<MembersResponse, PeerError> {
    let channel = members.channel(Route {
        caller: Caller::new(0, 0, 0),
        urls: vec![url.to_owned()],
        purpose: Purpose::Control,
    });
    channel.members(MembersRequest::default()).await
}
