//! Lists the states that the backups restore, for the console. Any member can answer, because the
//! answer comes from the location, as that of `backup list` does.

use crate::member::Member;
use std::time::Duration;
use sternpost_backup::{BackupPlan, Catalog, Location, Repository, Scope, lineage};
use sternpost_proto::sternpostpb::{BackupsResponse, RestorableRange};
use tokio::sync::{Mutex, oneshot};

const LISTING_TIMEOUT: Duration = Duration::from_secs(30);

/// Allows one listing at a time, however many consoles are open.
static LISTING: Mutex<()> = Mutex::const_new(());

/// The restorable ranges of the cluster's current timeline.
pub async fn restorable(member: &Member) -> Result<BackupsResponse, String> {
    let Some(plan) = BackupPlan::new(&member.config)? else {
        return Ok(BackupsResponse::default());
    };
    let cluster = member.identity.cluster_id;
    let timeline = lineage::of(member.node.reads().view().lineage(), cluster)[0].timeline;
    let turn = LISTING.lock().await;
    let (sender, listed) = oneshot::channel();
    // A location that hangs must block neither an RPC thread nor the exit of the process.
    let thread = std::thread::Builder::new().name("backup-list".to_owned());
    let started = thread.spawn(move || {
        let _turn = turn;
        let catalog = load(&plan.location, &format!("{cluster:016x}"));
        // The client may have disconnected.
        let _ = sender.send(catalog.map(|catalog| ranges(&catalog, timeline)));
    });
    started.map_err(|error| error.to_string())?;
    Ok(BackupsResponse {
        is_configured: true,
        ranges: listed.await.map_err(|error| error.to_string())??,
    })
}

fn load(location: &Location, cluster: &str) -> Result<Catalog, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let listing = async {
        let (location, _) = Scope::split(location).await?;
        Catalog::load(&Repository::open(&location)?, Some(cluster)).await
    };
    runtime
        .map_err(|error| error.to_string())?
        .block_on(async { tokio::time::timeout(LISTING_TIMEOUT, listing).await })
        .map_err(|_| format!("no answer within {LISTING_TIMEOUT:?}"))?
}

fn ranges(catalog: &Catalog, timeline: u64) -> Vec<RestorableRange> {
    let Some(timeline) = catalog.get(timeline) else {
        return Vec::new();
    };
    let all = timeline
        .legacy_ranges()
        .into_iter()
        .chain(timeline.ranges());
    all.map(|range| RestorableRange {
        first_revision: range.first.revision,
        last_revision: range.last.revision,
        first_unix_millis: range.first.unix_millis,
        last_unix_millis: range.last.unix_millis,
    })
    .collect()
}
