//! Follows the deletions after the revision that is undone.
//!
//! A key that was created and deleted again is absent, as it was after that revision. No comparison
//! in a transaction can tell the two apart, so only the history protects the newer deletion.

use super::spool::ByKey;
use crate::{
    past::{Change, Changes, Keys, Live},
    remote::KeyError,
};
use anyhow::bail;

/// The first later deletion of each key.
pub struct Deletions {
    revisions: ByKey<i64>,
    /// The deletions up to this revision are known without the watch.
    known: i64,
    watch: Option<Changes>,
}

impl Deletions {
    /// Begins after a revision.
    pub fn after(revision: i64) -> Self {
        Self {
            revisions: ByKey::default(),
            known: revision,
            watch: None,
        }
    }

    /// Records a change if it is a deletion.
    pub fn note(&mut self, change: &Change) {
        note(&mut self.revisions, change);
    }

    /// Declares that all changes up to a revision have been noted.
    pub fn skip_to(&mut self, revision: i64) {
        self.known = revision;
    }

    /// Starts the watch.
    pub async fn follow(&mut self, live: &Live<'_>, keys: &Keys) -> anyhow::Result<()> {
        let known = self.known;
        self.watch = match live.deletions(keys, known + 1).await {
            Err(KeyError::Compacted(_)) => bail!(
                "the changes after revision {known} are compacted, so later deletions are unknown: \
                 run the command again with --url, once the backups have them"
            ),
            other => Some(other?),
        };
        Ok(())
    }

    /// Reads the deletions up to the present, if the watch runs.
    pub async fn catch_up(&mut self, live: &Live<'_>, keys: &Keys) -> anyhow::Result<()> {
        if self.watch.is_some() {
            self.read_to(live.probe(keys, 0).await?.revision).await?;
        }
        Ok(())
    }

    /// Reads the deletions up to a revision, if the watch runs.
    pub async fn read_to(&mut self, last: i64) -> anyhow::Result<()> {
        let Some(watch) = &mut self.watch else {
            return Ok(());
        };
        let visit = |change| {
            note(&mut self.revisions, &change);
            Ok(())
        };
        watch.read_to(last, visit).await
    }

    /// Whether a key is known to have been deleted before a revision.
    pub fn has_before(&self, key: &[u8], revision: i64) -> bool {
        self.revisions.get(key).is_some_and(|it| it < revision)
    }
}

fn note(revisions: &mut ByKey<i64>, change: &Change) {
    if change.is_deletion() && revisions.get(&change.after.key).is_none() {
        revisions.set(&change.after.key, Some(change.revision()));
    }
}
