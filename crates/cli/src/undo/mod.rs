//! `undo`: reverts the changes of one revision in a running cluster.

mod deletions;
mod plan;
mod spool;

use crate::{
    backup::runtime,
    failure::Failure,
    past::{ArchiveFlags, Keys, Live},
    progress::counting,
    put_back::{Outcome, PutBack, Tally, Writer},
    remote::{ClusterFlags, KeyError},
};
use anyhow::{anyhow, bail, ensure};
use clap::Args;
use deletions::Deletions;
use plan::Plan;
use std::{
    ffi::OsString,
    io::{self, Write as _},
    os::unix::ffi::OsStrExt as _,
};
use sternpost_process::scratch::uninterrupted;
use tokio::runtime::Runtime;

/// Revert the changes of one revision, while the cluster serves
///
/// Shows the plan and asks. Then it restores the keys that the revision deleted or replaced, and
/// deletes those that it created. A key that has changed since is skipped and reported, so you can
/// interrupt the command and repeat it. A key gets its lease back, and is skipped if that has
/// ended. `history` lists the revisions. Without --url, it also works with etcd.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} undo 8124
  {bin} undo 8124 --prefix /registry/deployments/shop/ --url s3://backups/etcd --yes")]
pub struct Undo {
    /// The revision that made the mistake
    #[arg(value_parser = clap::value_parser!(i64).range(2..))]
    revision: i64,
    /// Revert only the keys with this prefix
    #[arg(long)]
    prefix: Option<OsString>,
    /// Don't ask
    #[arg(long)]
    yes: bool,
    /// Also put keys whose lease has ended. They are put without a lease, so they never expire
    #[arg(long)]
    include_leased: bool,
    #[command(flatten)]
    archive: ArchiveFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Undo {
    /// Runs the command.
    pub fn run(&self) -> Result<String, Failure> {
        self.undo().map_err(Failure::work)
    }

    fn undo(&self) -> anyhow::Result<String> {
        let (cluster, runtime) = (self.cluster.open()?, runtime()?);
        let keys = Keys::Prefix(self.prefix.clone().unwrap_or_default().as_bytes().to_vec());
        let live = runtime.block_on(Live::connect(&cluster))?;
        let mut plan = self.plan(&runtime, &live, &keys)?;
        ensure!(
            plan.keys() > 0,
            "revision {} changed none of these keys: `history` lists the revisions that did",
            self.revision
        );
        writeln!(io::stdout(), "{plan}")?;
        ensure!(
            self.yes || is_confirmed(live.endpoint.url())?,
            "nothing was changed: answer yes, or pass --yes"
        );
        let mut tally = Tally::default();
        let applied = self.apply(&runtime, &live, &keys, &mut plan, &mut tally);
        let summary = summary(&tally);
        applied.map_err(|error| anyhow!("{error} (at least {summary}; it is safe to repeat)"))?;
        ensure!(
            tally.refused == 0,
            "the server has refused some keys: {summary}"
        );
        Ok(format!("{summary}\n"))
    }

    fn plan(&self, runtime: &Runtime, live: &Live<'_>, keys: &Keys) -> anyhow::Result<Plan> {
        let now = match runtime.block_on(live.probe(keys, 0)) {
            Err(KeyError::Denied) if self.prefix.is_none() => {
                bail!("permission denied: add --prefix with keys that the user may access")
            }
            other => other?,
        };
        let revision = self.revision;
        ensure!(
            revision <= now.revision,
            "the cluster is only at revision {}: correct the revision or --endpoints",
            now.revision
        );
        match runtime.block_on(Plan::of_live(live, keys, revision)) {
            Err(error) if matches!(error.downcast_ref(), Some(KeyError::Compacted(_))) => {
                // Skipped revisions count as compacted too.
                let compacted = runtime.block_on(live.compact_revision(keys))?;
                ensure!(
                    revision <= compacted,
                    "a restore has skipped revision {revision}, so it changed nothing in this cluster: `history` lists the revisions that did"
                );
                if !self.archive.is_set() {
                    bail!("revision {revision} is compacted: name the backups with --url");
                }
                Plan::of_archive(&self.archive, runtime, live, keys, revision)
            }
            other => other,
        }
    }

    fn apply(
        &self,
        runtime: &Runtime,
        live: &Live<'_>,
        keys: &Keys,
        plan: &mut Plan,
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        let mut writer = Writer::new(&live.endpoint);
        writer.outlives_leases = self.include_leased;
        if plan.restores() {
            runtime.block_on(plan.deletions.follow(live, keys))?;
        }
        let mut progress = counting("keys done", plan.keys());
        loop {
            let step = plan.next_step()?;
            if step.is_empty() {
                return Ok(());
            }
            progress.add(step.len() as u64);
            // A write that must be taken back is visible, so even the latest deletions are read first.
            runtime.block_on(plan.deletions.catch_up(live, keys))?;
            let written = write(&writer, step, &mut plan.deletions);
            for (wish, outcome) in uninterrupted(|| runtime.block_on(written))? {
                tally.add(&wish.key, outcome)?;
            }
            writer.check()?;
        }
    }
}

/// Writes the keys that weren't deleted again. If such a deletion has overtaken a write, that write
/// is taken back. A later run couldn't tell it from a client's write, so this must not be interrupted.
async fn write(
    writer: &Writer<'_>,
    mut step: Vec<PutBack>,
    deletions: &mut Deletions,
) -> anyhow::Result<Vec<(PutBack, Outcome)>> {
    let deleted = step.extract_if(.., |it| {
        it.seen == 0 && deletions.has_before(&it.key, i64::MAX)
    });
    let mut all: Vec<_> = deleted.map(|it| (it, Outcome::Changed(0))).collect();
    let outcomes = writer.write(&step).await;
    let mut overtaken = Vec::new();
    for (wish, mut outcome) in step.into_iter().zip(outcomes) {
        if let (0, Outcome::Written(revision)) = (wish.seen, outcome) {
            deletions.read_to(revision).await?;
            if deletions.has_before(&wish.key, revision) {
                outcome = Outcome::Changed(0);
                overtaken.push(PutBack {
                    key: wish.key.clone(),
                    seen: revision,
                    wanted: None,
                });
            }
        }
        all.push((wish, outcome));
    }
    writer.write(&overtaken).await;
    Ok(all)
}

fn is_confirmed(url: &str) -> io::Result<bool> {
    eprint!("Undo this at {url}? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

fn summary(tally: &Tally) -> String {
    let skipped = tally.changed + tally.without_lease + tally.refused;
    let mut parts = vec![format!(
        "{} keys reverted, {} were as before already, {skipped} skipped",
        tally.written, tally.as_wanted
    )];
    if let Some((first, last)) = tally.revisions {
        parts.push(format!("written at revisions {first} to {last}"));
    }
    if tally.without_lease > 0 {
        parts.push("--include-leased puts keys without their ended lease".to_owned());
    }
    parts.join("; ")
}
