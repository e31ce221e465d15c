//! Finds out what a revision has changed.

use super::{
    deletions::Deletions,
    spool::{ByKey, Spool},
};
use crate::{
    past::{ArchiveFlags, Change, Keys, Live},
    progress::counting,
    put_back::{PutBack, STEP_KEYS},
    remote::KeyError,
};
use std::{collections::HashSet, fmt};
use sternpost_process::text::escape;
use sternpost_proto::mvccpb::{Event, KeyValue};
use tokio::runtime::Runtime;

/// How many keys the plan names.
const KEYS_NAMED: usize = 20;
/// A step of the work ends after this many bytes, if it has fewer than `STEP_KEYS` keys.
const STEP_BYTES: u64 = 4 << 20;
/// What the undo does with a key that was deleted, replaced or created.
const VERBS: [&str; 3] = ["restore", "revert", "delete"];

/// The changes of a revision.
pub struct Plan {
    revision: i64,
    changes: Spool<Event>,
    position: u64,
    /// Where the last change of each key is, and where its earlier ones are.
    positions: ByKey<u64>,
    merged: HashSet<u64>,
    /// The number of keys for each of `VERBS`.
    counts: [u64; 3],
    first_lines: Vec<(u64, String)>,
    /// The keys that were deleted after the revision.
    pub deletions: Deletions,
}

impl Plan {
    fn new(revision: i64) -> anyhow::Result<Self> {
        Ok(Self {
            revision,
            changes: Spool::new()?,
            position: 0,
            positions: ByKey::default(),
            merged: HashSet::new(),
            counts: [0; 3],
            first_lines: Vec::new(),
            deletions: Deletions::after(revision),
        })
    }

    /// Reads the revision from the cluster.
    pub async fn of_live(live: &Live<'_>, keys: &Keys, revision: i64) -> anyhow::Result<Self> {
        let (mut plan, mut progress) = (Self::new(revision)?, counting("keys read", 0));
        let mut changes = live.differences(keys, revision).await?;
        let read = changes.read_to(revision, |change| {
            progress.add(1);
            if change.revision() == revision {
                plan.add(change)?;
            }
            Ok(())
        });
        read.await?;
        Ok(plan)
    }

    /// Reads the revision, and the deletions since, from the backups.
    pub fn of_archive(
        archive: &ArchiveFlags,
        runtime: &Runtime,
        live: &Live<'_>,
        keys: &Keys,
        revision: i64,
    ) -> anyhow::Result<Self> {
        let mut plan = Self::new(revision)?;
        let (mut earlier, mut positions) = (Spool::<KeyValue>::new()?, ByKey::default());
        let span = archive.read(runtime, live, keys, revision, |mut change, _| {
            let key = &change.after.key;
            if !keys.contains(key) {
                return Ok(());
            }
            if change.revision() < revision {
                let position = (!change.is_deletion()).then(|| earlier.push(&change.after));
                positions.set(key, position.transpose()?);
            } else if change.revision() > revision {
                plan.deletions.note(&change);
            } else {
                if let Some(mut position) = positions.get(key) {
                    change.before = earlier.read(&mut position)?;
                }
                // The check of the span explains why an earlier state is missing.
                if change.is_creation() || change.before.is_some() {
                    plan.add(change)?;
                }
            }
            Ok(())
        })?;
        span.check_has(revision)?;
        plan.deletions.skip_to(span.last);
        Ok(plan)
    }

    fn add(&mut self, mut change: Change) -> anyhow::Result<()> {
        // A transaction can both delete a range and put a key in it.
        if let Some(position) = self.positions.get(&change.after.key)
            && let Some(first) = self.changes.read(&mut { position })?
        {
            self.counts[kind(&first)] -= 1;
            self.first_lines.retain(|(at, _)| *at != position);
            self.merged.insert(position);
            change.before = first.prev_kv;
        } else if change.before.is_none() && !change.is_creation() {
            return Err(KeyError::Compacted(None).into());
        }
        let key = change.after.key;
        let event = Event {
            kv: Some(KeyValue {
                key: key.clone(),
                version: change.after.version,
                ..KeyValue::default()
            }),
            prev_kv: change.before,
            ..Event::default()
        };
        let position = self.changes.push(&event)?;
        self.positions.set(&key, Some(position));
        self.counts[kind(&event)] += 1;
        if self.first_lines.len() < KEYS_NAMED {
            let line = format!("{}\t{}", VERBS[kind(&event)], escape(&key));
            self.first_lines.push((position, line));
        }
        Ok(())
    }

    /// The number of keys.
    pub fn keys(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Whether the revision has deleted keys.
    pub fn restores(&self) -> bool {
        self.counts[0] > 0
    }

    /// The next writes; empty at the end.
    pub fn next_step(&mut self) -> anyhow::Result<Vec<PutBack>> {
        let (mut step, end) = (Vec::new(), self.position + STEP_BYTES);
        while step.len() < STEP_KEYS
            && let position = self.position
            && (position < end || step.is_empty())
            && let Some(change) = self.changes.read(&mut self.position)?
        {
            if self.merged.contains(&position) {
                continue;
            }
            let after = change.kv.unwrap_or_default();
            step.push(PutBack {
                key: after.key,
                seen: if after.version == 0 { 0 } else { self.revision },
                wanted: change.prev_kv,
            });
        }
        Ok(step)
    }
}

/// The index of a change's verb.
fn kind(change: &Event) -> usize {
    match (&change.prev_kv, &change.kv) {
        (Some(_), Some(KeyValue { version: 0, .. })) => 0,
        (Some(_), _) => 1,
        (None, _) => 2,
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (_, line) in &self.first_lines {
            writeln!(f, "{line}")?;
        }
        if let more @ 1.. = self.keys() - self.first_lines.len() as u64 {
            writeln!(f, "... and {more} more")?;
        }
        let [deleted, replaced, created] = self.counts;
        write!(
            f,
            "revision {} deleted {deleted}, replaced {replaced} and created {created} keys; \
             those that have changed since stay as they are",
            self.revision
        )
    }
}
