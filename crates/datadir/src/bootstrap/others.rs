//! Finds out whether running members must keep `--force-new-cluster` from acting.

use super::round::Round;
use crate::start::Stored;
use std::time::Duration;
use sternpost_config::Config;
use sternpost_proto::internal::MembersResponse;
use sternpost_raft::peer::GrpcTransport;
use tokio::time::{Instant, sleep};

/// Members that boot together don't start in the same second, and a silent one may only pause.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// The time limit of a call, and the pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// A flag that `is_repeated` may be left over, so any running member counts. Otherwise the others must
/// have a quorum or a longer log, or might have. A copy at another peer URL takes nothing from them.
pub async fn others_run(
    stored: &Stored,
    config: &Config,
    transport: &GrpcTransport,
    is_repeated: bool,
) -> bool {
    let mut advertised = config.initial_advertise_peer_urls.iter();
    let is_in_place = advertised.any(|url| stored.own.contains(&url.to_string()));
    if stored.others.is_empty() || !(is_repeated || is_in_place) {
        return false;
    }
    let (transport, end) = (
        transport.with_idle_timeout(INTERVAL),
        Instant::now() + PATIENCE,
    );
    let own = Some((stored.last.term, stored.last.index));
    loop {
        let round = Round::ask(&transport, &stored.others, INTERVAL, |_| false).await;
        let counts = |it: &MembersResponse| {
            let is_ahead = it.last.map(|it| (it.term, it.index)) > own;
            it.cluster_id == stored.cluster_id && (is_repeated || is_ahead || round.has_quorum(it))
        };
        if let Some(url) = round.find(counts) {
            tracing::info!(url, "another member runs");
            return true;
        }
        // A member that is still starting listens, but doesn't answer. It may be asking this one.
        let (silent, is_over) = (round.listening().await, Instant::now() > end);
        match silent {
            Some(url) if is_repeated || is_over => {
                tracing::warn!(url, "a process listens for peers, but doesn't answer");
                return true;
            }
            None if !is_repeated || is_over => return false,
            _ => sleep(INTERVAL).await,
        }
    }
}
