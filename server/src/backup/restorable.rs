//! Lists the states that the backups restore, for the console. Any member can answer, because the
//! answer comes from the location, as that of `backup list` does.

use super::list_catalog;
use crate::member::Member;
use sternpost_backup::{BackupPlan, Catalog, lineage};
use sternpost_inspect::doctor::PeerStates;
use sternpost_proto::sternpostpb::{BackupsResponse, RestorableRange};

/// The restorable ranges of the cluster's current timeline. Tells `states` about its full backups,
/// because the member that took them may be down.
pub async fn restorable(member: &Member, states: &PeerStates) -> anyhow::Result<BackupsResponse> {
    let Some(plan) = BackupPlan::new(&member.config)? else {
        return Ok(BackupsResponse::default());
    };
    let cluster = member.identity.cluster_id;
    let timeline = lineage::of(member.node.reads().view().lineage(), cluster)[0].timeline;
    let catalog = list_catalog(plan.location, async move |repository| {
        Catalog::load(repository, Some(&format!("{cluster:016x}"))).await
    })
    .await?;
    for full in catalog.get(timeline).into_iter().flat_map(|it| &it.fulls) {
        states.note_backup(full.backup.name.unix_secs());
    }
    Ok(BackupsResponse {
        is_configured: true,
        ranges: ranges(&catalog, timeline),
    })
}

fn ranges(catalog: &Catalog, timeline: u64) -> Vec<RestorableRange> {
    let Some(timeline) = catalog.get(timeline) else {
        return Vec::new();
    };
    let all = timeline.restorable().into_iter();
    all.map(|range| RestorableRange {
        first_revision: range.first.revision,
        last_revision: range.last.revision,
        first_unix_millis: range.first.unix_millis,
        last_unix_millis: range.last.unix_millis,
    })
    .collect()
}
