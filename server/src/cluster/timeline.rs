//! Begins timelines, by which backups tell the histories of a cluster apart.

use crate::member::Member;
use chrono::Utc;
use std::ops::Range;
use sternpost_backup::lineage;
use sternpost_proto::internal::{Timeline, timeline::Cause};
use sternpost_storage::{ReadView, StatePoint};

/// IDs have 15 digits, which JSON parsers read exactly.
const IDS: Range<u64> = 10_u64.pow(14)..10_u64.pow(15);

/// The lineage that a starting member proposes; empty if the cluster stays on its timeline.
pub fn at_start(member: &Member, view: &ReadView) -> Vec<Timeline> {
    if member.mixed().is_some() {
        return Vec::new();
    }
    if view.is_new_cluster() {
        return begin(match view.lineage() {
            [] => lineage::branch_off(&[], StatePoint::default(), Cause::Founded),
            restored => restored.to_vec(),
        });
    }
    if member.config.force_new_cluster {
        forced(view, member.identity.cluster_id)
    } else {
        Vec::new()
    }
}

/// The lineage of a cluster whose member has just made itself the only one.
pub fn forced(view: &ReadView, cluster_id: u64) -> Vec<Timeline> {
    // The forced membership is the first entry that the other members don't have.
    let index = view.membership_index().unwrap_or(0).saturating_sub(1);
    let at = StatePoint {
        index,
        ..view.point()
    };
    let parent = lineage::of(view.lineage(), cluster_id);
    begin(lineage::branch_off(&parent, at, Cause::Forced))
}

/// The lineage of a new timeline that leaves the current one at a state.
pub fn branch_off(member: &Member, at: StatePoint, cause: Cause) -> Vec<Timeline> {
    let parent = lineage::of(
        member.node.reads().view().lineage(),
        member.identity.cluster_id,
    );
    begin(lineage::branch_off(&parent, at, cause))
}

fn begin(mut lineage: Vec<Timeline>) -> Vec<Timeline> {
    lineage[0].id = rand::random_range(IDS);
    lineage[0].began_unix_millis = Utc::now().timestamp_millis();
    lineage
}
