//! Compares the data that this member took over from etcd with that of the other members.
//!
//! State digests cover only the changes after their common base, so they can't show that etcd's
//! members had diverged. Each member therefore compares HashKV until it has matched a majority
//! once. The leader can't do this for all, because a member may be switched much later.

use super::consistency::ConsistencyChecker;
use crate::read::Reader;
use std::{sync::Arc, time::Duration};
use sternpost_datadir::takeover::TakeoverNote;
use sternpost_storage::layout::{self, Marker};

/// The pause after the first comparison without a match. It doubles each time, because a comparison
/// reads the whole history.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// The pause between attempts to catch up with the cluster.
const CATCH_UP_RETRY: Duration = Duration::from_millis(200);

/// Runs `publish`, and the comparison if it is due. Directly after a takeover, the first attempt
/// comes before `publish`, and so before this member serves clients or sets the base of the digests.
pub async fn run(
    reader: Arc<Reader>,
    checker: Arc<ConsistencyChecker>,
    publish: impl Future<Output = ()>,
) {
    let member = &reader.member;
    let path = Marker::Takeover.path(&layout::member(&member.config.data_dir));
    // In mixed mode, no digest covers the changes since the takeover either.
    let is_due = |note: &TakeoverNote| !note.compared || member.mixed().is_some();
    if !TakeoverNote::read(&path).as_ref().is_some_and(is_due) {
        return publish.await;
    }
    let attempt = || async {
        while let Err(error) = reader.read_index().await {
            tracing::warn!(
                error = error.text(),
                "takeover: waiting for a majority of the members"
            );
            tokio::time::sleep(CATCH_UP_RETRY).await;
        }
        member.mode_decided().await;
        checker.matches_majority().await
    };
    let is_fresh = !member.node.reads().view().digest_is_comparable();
    let mut has_matched = is_fresh && attempt().await;
    let finish = async {
        let mut pause = PAUSE_MIN;
        while !has_matched {
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            has_matched = attempt().await;
        }
        let record = move || TakeoverNote::update(&path, |note| note.compared = true);
        let written = tokio::task::spawn_blocking(record).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(%error, "takeover: failed to write the takeover note; the next start compares HashKV again");
        }
        tracing::info!("takeover: this member's HashKV matches that of the majority");
    };
    tokio::join!(publish, finish);
}
