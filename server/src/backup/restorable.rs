//! Lists the states that the backups restore, for the console and the doctor. Any member can
//! answer, because the answer comes from the location, as that of `backup list` does.

use super::list_catalog;
use crate::member::Member;
use sternpost_backup::{
    BackupPlan, Catalog, Repository, RestorePlan, Scope, Timeline,
    lineage::{self, Branch},
};
use sternpost_inspect::doctor::PeerStates;
use sternpost_proto::sternpostpb::{
    BackupsResponse, RestorableRange, backups_response::DefaultRestore,
};

/// Describes the backups of the cluster's current timeline. Tells `states` about its full backups,
/// because the member that took them may be down.
pub async fn restorable(member: &Member, states: &PeerStates) -> anyhow::Result<BackupsResponse> {
    let Some(plan) = BackupPlan::new(&member.config)? else {
        return Ok(BackupsResponse::default());
    };
    let cluster = member.identity.cluster_id;
    let lineage = lineage::of(member.node.reads().view().lineage(), cluster);
    let (timeline, default_restore) = list_catalog(plan.location, async move |repository| {
        let cluster = format!("{cluster:016x}");
        let mut catalog = Catalog::load_around(repository, Some(&cluster)).await?;
        // Unrelated clusters may share the location, and a restore then names its cluster.
        catalog
            .timelines
            .retain(|it| it.cluster == cluster || is_related(it, &lineage));
        let own = catalog.get(lineage[0].timeline).cloned();
        let own = own.unwrap_or_default();
        let outcome = plan_default_restore(repository, &catalog, &own).await;
        Ok((own, outcome))
    })
    .await?;
    for full in &timeline.fulls {
        states.note_backup(full.backup.name.unix_secs());
    }
    let encrypted = timeline.fulls.iter().filter(|it| it.is_encrypted()).count();
    Ok(BackupsResponse {
        is_configured: true,
        ranges: ranges(&timeline),
        default_restore: default_restore.into(),
        encrypted_backups: encrypted as u64,
        plaintext_backups: (timeline.fulls.len() - encrypted) as u64,
        ..BackupsResponse::default()
    })
}

fn is_related(timeline: &Timeline, lineage: &[Branch]) -> bool {
    let mut ancestors = timeline.lineage.iter();
    ancestors.any(|it| lineage.iter().any(|own| own.timeline == it.timeline))
}

/// Plans a restore without options, as the commands do. Reads no full backup, and needs no key.
async fn plan_default_restore(
    repository: &Repository,
    catalog: &Catalog,
    own: &Timeline,
) -> DefaultRestore {
    match RestorePlan::find(repository, catalog, &Scope::default(), None).await {
        Ok(plan) if plan.timeline.id == own.id => DefaultRestore::Newest,
        Ok(_) => DefaultRestore::OtherTimeline,
        Err(_) if own.latest().is_none() => DefaultRestore::BehindGap,
        Err(_) => DefaultRestore::Refused,
    }
}

fn ranges(timeline: &Timeline) -> Vec<RestorableRange> {
    let all = timeline.restorable().into_iter();
    all.map(|range| RestorableRange {
        first_revision: range.first.revision,
        last_revision: range.last.revision,
        first_unix_millis: range.first.unix_millis,
        last_unix_millis: range.last.unix_millis,
    })
    .collect()
}
