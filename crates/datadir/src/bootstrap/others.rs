//! Finds out whether running members must keep `--force-new-cluster` from acting.

use super::member_list;
use crate::start::Stored;
use std::{
    net::{TcpStream, ToSocketAddrs as _},
    slice, thread,
    time::{Duration, Instant},
};
use sternpost_config::{Config, Url};
use sternpost_proto::internal::MembersResponse;
use sternpost_raft::peer::{GrpcTransport, PeerError};

/// Members that boot together don't start in the same second.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time limit of a call, and the pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// For a flag that was just set: whether the other voters have a quorum, or one of them has a longer
/// log. A copy at another peer URL takes nothing from them.
pub fn others_are_better(stored: &Stored, config: &Config, transport: &GrpcTransport) -> bool {
    let mut advertised = config.initial_advertise_peer_urls.iter();
    if !advertised.any(|url| stored.own.contains(&url.to_string())) {
        return false;
    }
    let (mut answers, _) = member_list::fetch_all(transport, &stored.others, INTERVAL);
    answers.retain(|it| it.cluster_id == stored.cluster_id);
    let own = Some((stored.last.term, stored.last.index));
    let is_ahead = |it: &MembersResponse| it.last.map(|it| (it.term, it.index)) > own;
    answers
        .iter()
        .any(|it| is_ahead(it) || member_list::has_quorum(it, answers.iter()))
}

/// For a flag that may be left over: asks the other members for some seconds, or until one runs.
pub fn others_run(stored: &Stored, transport: &GrpcTransport) -> bool {
    let begun = Instant::now();
    while !stored.others.is_empty() && begun.elapsed() < PATIENCE {
        if stored
            .others
            .iter()
            .any(|url| runs(url, stored.cluster_id, transport))
        {
            return true;
        }
        thread::sleep(INTERVAL);
    }
    false
}

fn runs(url: &String, cluster_id: u64, transport: &GrpcTransport) -> bool {
    let (answers, errors) = member_list::fetch_all(transport, slice::from_ref(url), INTERVAL);
    // A member that is still starting listens, but doesn't answer. It may be asking this one.
    answers.iter().any(|it| it.cluster_id == cluster_id)
        || matches!(errors[..], [PeerError::TimedOut]) && listens(url)
}

fn listens(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else {
        return false;
    };
    let mut addresses = (url.host(), url.port())
        .to_socket_addrs()
        .into_iter()
        .flatten();
    addresses.any(|it| TcpStream::connect_timeout(&it, INTERVAL).is_ok())
}
