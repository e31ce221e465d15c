//! Finds out whether the other members of a stopped member's cluster run.

use super::member_list;
use crate::start::Stored;
use std::{
    net::{TcpStream, ToSocketAddrs as _},
    slice, thread,
    time::{Duration, Instant},
};
use sternpost_config::Url;
use sternpost_raft::peer::{GrpcTransport, PeerError};

/// Members that boot together don't start in the same second.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time limit of a call, and the pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// Asks the other members for some seconds, or until one runs.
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
