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
use sternpost_backup::{RestoreGoal, RestorePoint, Scope, lineage};
use sternpost_datadir::snapshot::{self, Compactions, Export, File};
use sternpost_proto::internal::timeline::Cause;
use sternpost_raft::{InitialCluster, IntactLog};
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
        (_, None) => return import_archive(sources, candidate, store),
    };
    let (path, point) = (scratch.join("snapshot"), view.point());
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
    let (compactions, members) = import_archive(sources, candidate, &mut store)?;
    let no_members = InitialCluster::new(Vec::new()).membership();
    store.finish(
        (compactions.finished, compactions.scheduled),
        tail.after,
        &no_members,
    )?;
    let logs = combine::logs(&sources.directories, &candidate.logs);
    let fits = logs.iter().map(|it| it.may_have_led_to(&options));
    if fits.collect::<Result<Vec<_>, _>>()?.contains(&false) {
        bail!(
            "{} doesn't continue {}, because their last writes differ: keep both, and run the command again without one of them",
            combine::log_names(&sources.directories, &candidate.logs),
            candidate.name
        );
    }
    let state = IntactLog::replay(&logs, Some(&options))?;
    Ok((state.expect("the store has an applied entry").view, members))
}

fn import_archive(
    sources: &Sources,
    candidate: &Candidate,
    store: &mut Importer,
) -> anyhow::Result<(Compactions, Members)> {
    let (timeline, last) = (candidate.history.timeline(), candidate.history.last);
    match candidate.base {
        Base::File(nth) => {
            let file = &sources.files[nth].file;
            let compactions = import(file, store)?;
            if !import_origin(file, store)? {
                // The file has been through etcd, where its rules were not in force.
                store.limits(&[]);
            }
            Ok((compactions, candidate.members.clone()))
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
            Ok((recovery.restore(store)?, members_in(&recovery.base.file)))
        }
        Base::Empty | Base::Store(_) => unreachable!("a directory is no archive"),
    }
}

fn import(file: &File, store: &mut Importer) -> anyhow::Result<Compactions> {
    let mut progress = progress("restoring", file.bytes());
    snapshot::import_without_alarms(file, store, &mut |bytes| progress.add(bytes as u64))?;
    Compactions::of(file)
}
