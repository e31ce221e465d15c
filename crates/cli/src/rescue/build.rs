//! Fills a new store with the state of a candidate.

use super::{
    candidate::{Base, Candidate, Members, Tail},
    combine,
    directory::store_at,
    file::members_in,
    sources::Sources,
};
use crate::{backup::Recovery, progress::progress};
use anyhow::{anyhow, bail};
use std::{fs, path::Path, sync::Arc};
use sternpost_backup::{Context, RestoreGoal, RestorePoint, Scope, lineage};
use sternpost_datadir::snapshot::{self, Compactions, Export, File};
use sternpost_proto::internal::timeline::Cause;
use sternpost_raft::{InitialCluster, IntactLog, NewestState};
use sternpost_storage::{Importer, ReadView, StorageOptions, layout};

/// Writes the state, without its alarms, into an empty store. `scratch` is for temporary files.
/// Also returns the members of the old cluster.
pub fn fill(
    sources: &Sources,
    candidate: &Candidate,
    store: &mut Importer,
    scratch: &Path,
) -> anyhow::Result<(Compactions, Members)> {
    let (view, members) = match (candidate.base, candidate.tail) {
        (Base::Empty | Base::Store(_), _) => (sources.view(candidate)?, candidate.members.clone()),
        (_, Some(tail)) => continue_archive(sources, candidate, tail, &layout::store(scratch))?,
        (_, None) => {
            let (compactions, members, _) = import_archive(sources, candidate, store)?;
            return Ok((compactions, members));
        }
    };
    let (path, point) = (scratch.join("snapshot"), view.point());
    store.inherit(&view.term_history());
    eprintln!("writing a temporary snapshot");
    let write = || Export::begin(view)?.write_to(&mut fs::File::create(&path)?);
    write().map_err(|error| anyhow!("{}: {error}", path.display()))?;
    let compactions = import(&File::open(&path)?, store)?;
    store.lineage(lineage::branch_off(
        &candidate.history.lineage,
        point,
        Cause::Restored,
    ));
    Ok((compactions, members))
}

/// Records the timeline that a snapshot names, if it names one. Returns whether it does.
pub fn import_origin(file: &File, store: &mut Importer) -> anyhow::Result<bool> {
    let Some(origin) = snapshot::origin(file)? else {
        return Ok(false);
    };
    // The file doesn't name its cluster, so a timeline without a random ID stays unknown.
    let parent = lineage::of(&origin.lineage, 0);
    store.lineage(lineage::branch_off(&parent, origin.point, Cause::Restored));
    store.inherit(&origin.history.unwrap_or_default());
    Ok(true)
}

/// Builds a snapshot or the backups as a temporary store in `dir`, and applies the logs to it.
fn continue_archive(
    sources: &Sources,
    candidate: &Candidate,
    tail: Tail,
    dir: &Path,
) -> anyhow::Result<(Arc<ReadView>, Members)> {
    layout::make_dir(dir)?;
    let options = store_at(dir);
    let mut store = Importer::create(&StorageOptions {
        open_files_max: options.open_files_max,
        ..StorageOptions::for_import(dir)
    })?;
    let (compactions, members, context) = import_archive(sources, candidate, &mut store)?;
    let logs = combine::logs(&sources.directories, &candidate.logs);
    let logged_level = logs
        .iter()
        .filter_map(|it| it.level_after(tail.after.index))
        .min();
    store.require_level(context.feature_level.max(logged_level.unwrap_or(0)));
    context
        .alarms
        .iter()
        .flatten()
        .for_each(|it| store.alarm(*it));
    let no_members = InitialCluster::new(Vec::new()).membership();
    // The restored store gets a digest of its own.
    store.finish_for_replay(
        (compactions.finished, compactions.scheduled),
        tail.after,
        &no_members,
    )?;
    let fits = logs.iter().map(|it| it.may_have_led_to(&options));
    if fits.collect::<Result<Vec<_>, _>>()?.contains(&false) {
        bail!(
            "{} doesn't continue {}, because their last writes differ: keep both, and run the command again without one of them",
            combine::log_names(&sources.directories, &candidate.logs),
            candidate.name
        );
    }
    let state = IntactLog::replay(&logs, Some(&options))?;
    let state = state.expect("the store has an applied entry");
    if context.alarms.is_none() && state.has_missed_alarm
        || has_other_result(sources, candidate, &state)
    {
        bail!(
            "{} doesn't give on {} what it gave in the cluster, which may have had an alarm: add a newer snapshot, or run the command again without that log",
            combine::log_names(&sources.directories, &candidate.logs),
            candidate.name
        );
    }
    Ok((state.view, members))
}

/// Whether the backups name another revision for an entry than the replay has produced. Their digests
/// also cover the old cluster's members, which the archive doesn't record.
fn has_other_result(sources: &Sources, candidate: &Candidate, state: &NewestState) -> bool {
    let histories = sources.candidates.iter().map(|it| &it.history);
    let related = histories.filter(|it| it.timeline() == candidate.history.timeline());
    related.flat_map(|it| &it.named).any(|named| {
        let found = state
            .points
            .binary_search_by_key(&named.index, |it| it.index);
        found.is_ok_and(|nth| state.points[nth].revision != named.revision)
    })
}

fn import_archive(
    sources: &Sources,
    candidate: &Candidate,
    store: &mut Importer,
) -> anyhow::Result<(Compactions, Members, Context)> {
    let (timeline, last) = (candidate.history.timeline(), candidate.history.last);
    match candidate.base {
        Base::File(nth) => {
            let file = &sources.files[nth].file;
            let compactions = import(file, store)?;
            if !import_origin(file, store)? {
                // The file has been through etcd, where its rules were not in force.
                store.limits(&[]);
            }
            Ok((compactions, candidate.members.clone(), Context::of(file)?))
        }
        Base::Backups(nth) => {
            let backups = &sources.locations[nth].1;
            let scope = Scope {
                timeline: Some(timeline),
                ..backups.scope.clone()
            };
            let goal = match last.index {
                0 => RestoreGoal::Revision(last.revision),
                index => RestoreGoal::Point(RestorePoint { timeline, index }),
            };
            let mut recovery = Recovery::of(backups, backups.target(&scope, Some(goal))?)?;
            let compactions = recovery.restore(store)?;
            Ok((
                compactions,
                members_in(&recovery.base.file),
                recovery.context,
            ))
        }
        Base::Empty | Base::Store(_) => unreachable!("a directory is no archive"),
    }
}

fn import(file: &File, store: &mut Importer) -> anyhow::Result<Compactions> {
    let mut progress = progress("restoring", file.bytes());
    snapshot::import_without_alarms(file, store, &mut |bytes| progress.add(bytes as u64))?;
    Compactions::of(file)
}
