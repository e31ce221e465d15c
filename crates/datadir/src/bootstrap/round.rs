//! One call to each of several peer URLs, to learn which clusters run there.

use super::member_list;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use std::time::Duration;
use sternpost_config::Url;
use sternpost_proto::internal::MembersResponse;
use sternpost_raft::peer::{GrpcTransport, PeerError};
use tokio::{net::TcpStream, time::timeout};

/// The time limit of a connection that only tests a port.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The results of the calls.
#[derive(Default)]
pub(super) struct Round {
    /// Each with its URL.
    pub(super) answers: Vec<(String, MembersResponse)>,
    /// The URLs that gave neither an answer nor an error in time.
    silent: Vec<String>,
}

impl Round {
    /// Ends early with an answer that `is_enough`.
    pub(super) async fn ask(
        transport: &GrpcTransport,
        urls: &[String],
        limit: Duration,
        is_enough: impl Fn(&MembersResponse) -> bool,
    ) -> Self {
        let mut calls = FuturesUnordered::new();
        for url in urls.iter().cloned() {
            calls.push(
                async move { (timeout(limit, member_list::ask(transport, &url)).await, url) },
            );
        }
        let mut round = Self::default();
        while round.find(&is_enough).is_none()
            && let Some((answer, url)) = calls.next().await
        {
            match answer {
                Ok(Ok(answer)) => round.answers.push((url, answer)),
                Ok(Err(PeerError::TimedOut)) | Err(_) => round.silent.push(url),
                Ok(Err(_)) => {}
            }
        }
        round
    }

    /// The URL of an answer that `matches`.
    pub(super) fn find(&self, matches: impl Fn(&MembersResponse) -> bool) -> Option<&str> {
        let found = self.answers.iter().find(|(_, it)| matches(it));
        found.map(|(url, _)| url.as_str())
    }

    /// Whether more than half of the voters that `list` names have answered.
    pub(super) fn has_quorum(&self, list: &MembersResponse) -> bool {
        let answer = |id| self.find(|it| (it.cluster_id, it.member_id) == (list.cluster_id, id));
        is_majority(list, |id| answer(id).is_some())
    }

    /// A silent URL that accepts connections: its process is starting, or pauses.
    pub(super) async fn listening(&self) -> Option<&str> {
        let accepted = join_all(self.silent.iter().map(|url| accepts(url))).await;
        let nth = accepted.iter().position(|it| *it)?;
        Some(&self.silent[nth])
    }
}

/// Whether `list` names this member.
pub(super) fn lists(list: &MembersResponse, id: u64) -> bool {
    let mut nodes = list.members.iter().flat_map(|it| &it.node);
    nodes.any(|it| it.id == id)
}

/// Whether more than half of the voters that `list` names have an ID that `matches`.
pub(super) fn is_majority(list: &MembersResponse, matches: impl Fn(u64) -> bool) -> bool {
    let voters = list.members.iter().filter(|it| !it.is_learner);
    let voters = Vec::from_iter(voters.filter_map(|it| Some(it.node.as_ref()?.id)));
    2 * voters.iter().filter(|id| matches(**id)).count() > voters.len()
}

async fn accepts(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else {
        return false;
    };
    let connected = timeout(
        CONNECT_TIMEOUT,
        TcpStream::connect((url.host(), url.port())),
    );
    matches!(connected.await, Ok(Ok(_)))
}
