//! Finds the keys that a cluster's backups are encrypted for (docs/adr/0049).

use super::Repository;
use crate::{Catalog, Full, Recipients, Timeline, lineage::Branch};
use anyhow::anyhow;
use std::cmp::Reverse;

impl Repository {
    /// The keys for a writer that was given none; `None` if the cluster's backups aren't encrypted.
    ///
    /// The first timeline with backups decides: the cluster's own, then its ancestors, then the
    /// others with its cluster ID. Unrelated clusters may share the location, and have other keys.
    /// An error names `flag` as the remedy.
    pub async fn recorded_recipients(
        &self,
        catalog: &Catalog,
        cluster: &str,
        lineage: &[Branch],
        flag: &str,
    ) -> anyhow::Result<Option<Recipients>> {
        // The catalog lacks a timeline that has only a heartbeat.
        if let Some(own) = lineage.first()
            && catalog.get(own.timeline).is_none()
            && let Some(heartbeat) = self.heartbeat(cluster, own.timeline).await?
            && heartbeat.recipients.is_some()
        {
            return Ok(heartbeat.recipients);
        }
        let mut others = Vec::from_iter(catalog.timelines.iter());
        others.retain(|it| it.cluster == cluster);
        others.sort_by_key(|it| Reverse(it.end().unix_millis));
        let mut related = Vec::from_iter(lineage.iter().filter_map(|it| catalog.get(it.timeline)));
        related.extend(others);
        for timeline in related {
            // Unlike the catalog, this fails if the heartbeat is unreadable.
            let heartbeat = self.heartbeat(&timeline.cluster, timeline.id).await?;
            if let Some(recipients) = heartbeat.and_then(|it| timeline.keys_since(it)) {
                return Ok(Some(recipients));
            }
            let Some(full) = self.deciding_backup(timeline).await? else {
                continue;
            };
            if full.is_encrypted() && full.description.recipients.is_none() {
                return Err(anyhow!(
                    "the backup {} is encrypted, but doesn't record for which keys: set {flag} to the public keys, or to `none` to stop encrypting",
                    full.backup
                ));
            }
            return Ok(full.description.recipients);
        }
        match &catalog.hidden_by {
            Some(error) if lineage.len() > 1 => Err(anyhow!(
                "can't read whether the backups from before the restore are encrypted: {error}; set {flag} to the public keys or to `none`"
            )),
            _ => Ok(None),
        }
    }

    /// The newest full backup. A manual one counts only if no server has taken any.
    async fn deciding_backup(&self, timeline: &Timeline) -> anyhow::Result<Option<Full>> {
        let is_automatic = |it: &&Full| it.description.is_automatic();
        if let Some(full) = timeline.fulls.iter().rfind(is_automatic) {
            return Ok(Some(full.clone()));
        }
        let mut backups = timeline.backups();
        backups.sort_by_key(|it| Reverse(it.name.unix_millis));
        for backup in backups {
            if let Some(description) = self.describe(backup).await? {
                let backup = backup.clone();
                return Ok(Some(Full {
                    backup,
                    description,
                }));
            }
        }
        Ok(None)
    }
}
