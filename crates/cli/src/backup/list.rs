//! `backup list`: the full backups, and the states that each timeline restores.

use super::{Backups, TimelineFlag, fields, flags::UrlFlag, text_field};
use crate::{
    failure::Failure,
    print::{self, Field},
};
use chrono::Utc;
use clap::Args;
use sternpost_backup::{
    Backup, Catalog, Keys, Location, Name, Range, Scope, Timeline, format_time,
};

/// List all backups, oldest first
///
/// Also prints the timelines on stderr, with the ranges that can be restored and the gaps between
/// them, and marks the current one. A timeline is a cluster's history without branches: each
/// restore begins a new one.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} backup list --url /backups/etcd
  {bin} backup list --url s3://backups/etcd --ranges --write-out table")]
pub struct List {
    #[command(flatten)]
    url: UrlFlag,
    #[command(flatten)]
    timeline: TimelineFlag,
    /// List the restorable ranges and the gaps instead of the backups
    #[arg(long)]
    ranges: bool,
}

impl List {
    /// Runs the command.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        let url = self.url.location()?;
        let source = Backups::open(&url, self.timeline.timeline, Keys::default());
        let source = source.map_err(Failure::work)?;
        // In an object store, a folder exists only while it has files.
        let is_folder = matches!(&url, Location::Bucket { folder, .. } if !folder.is_empty());
        if is_folder && source.catalog.timelines.is_empty() {
            return Err(Failure::Work(
                "the bucket has no such folder of backups: correct the URL, or take the first backup".to_owned(),
            ));
        }
        let mut timelines: Vec<&Timeline> = source.timelines().filter(|it| it.has_data()).collect();
        timelines.sort_by_key(|it| it.lineage[0].began_unix_millis);
        if self.ranges {
            return print::rows(
                form,
                &timelines.into_iter().flat_map(ranges).collect::<Vec<_>>(),
            );
        }
        let mut backups: Vec<&Backup> = Vec::new();
        let has_rollback = source.left_out().iter().any(|it| it.is_rolled_back);
        for timeline in timelines {
            eprintln!(
                "{timeline}\n  {}",
                standing(&source.catalog, timeline, has_rollback)
            );
            backups.extend(timeline.backups());
        }
        backups.retain(|it| source.scope.backup.is_none_or(|name| name == it.name));
        backups.sort_by_key(|it| it.name.unix_millis);
        print::rows(form, &backups.into_iter().map(fields).collect::<Vec<_>>())
    }
}

/// Whether a restore without flags uses the timeline, and whether a cluster still writes it.
fn standing(catalog: &Catalog, timeline: &Timeline, has_rollback: bool) -> String {
    let current = catalog.current(&Scope::default());
    let role = match (current.iter().any(|it| it.id == timeline.id), current.len()) {
        (false, _) => "replaced by a later timeline",
        (true, 1) if has_rollback => "current, but after a rollback: a restore needs --timeline",
        (true, 1) => "current: the default of a restore",
        (true, _) => "current, like another timeline: a restore needs --timeline",
    };
    if timeline.is_written(Utc::now()) {
        format!("{role}; written in the last two minutes")
    } else {
        role.to_owned()
    }
}

fn ranges(timeline: &Timeline) -> Vec<Vec<Field>> {
    let (mut rows, mut end) = (Vec::new(), None);
    for Range { first, last } in timeline.restorable() {
        rows.extend(end.map(|end| row(timeline, "gap", end, first)));
        // Only log indexes show that states are missing.
        end = last.restore_point().map(|_| last);
        rows.push(row(timeline, "restorable", first, last));
    }
    if let (None, Some(first), Some(last)) = (
        timeline.latest(),
        end.or(timeline.names().min()),
        timeline.names().max(),
    ) {
        rows.push(row(timeline, "gap", first, last));
    }
    rows
}

fn row(timeline: &Timeline, state: &str, first: Name, last: Name) -> Vec<Field> {
    let parent = timeline.lineage.get(1).map(|it| it.timeline.to_string());
    let point = last.restore_point().map(|it| it.to_string());
    vec![
        text_field("Cluster", "cluster", "cluster", timeline.cluster.clone()),
        text_field("Timeline", "timeline", "timeline", timeline.id.to_string()),
        text_field("Parent", "parent", "parent", parent.unwrap_or_default()),
        text_field("State", "state", "state", state.to_owned()),
        Field::number(
            "FromRevision",
            "from revision",
            "fromRevision",
            first.revision,
        ),
        Field::number("ToRevision", "to revision", "toRevision", last.revision),
        text_field("From", "from", "from", format_time(first.unix_millis)),
        text_field("To", "to", "to", format_time(last.unix_millis)),
        text_field("ToPoint", "to point", "toPoint", point.unwrap_or_default()),
    ]
}
