//! Deletes backups.

use super::{DESCRIPTION, Repository, UPLOAD_RECORD, unless_forbidden};
use crate::{
    Backup, Heartbeat, Location, Retention, Timeline, error::store_error, partial,
    retention::UPLOAD_SECS_MAX,
};
use anyhow::anyhow;
use chrono::{DateTime, TimeDelta, Utc};
use object_store::{ObjectStoreExt as _, path::Path};

impl Repository {
    /// Deletes the expired files of a timeline, and the leftovers of uploads that were interrupted
    /// more than a day before `now`. Returns the deleted full backups.
    pub async fn prune(
        &self,
        timeline: &Timeline,
        retention: Retention,
        now: DateTime<Utc>,
    ) -> anyhow::Result<Vec<Backup>> {
        let mut expired = Vec::new();
        for file in retention.expired(timeline, now.timestamp()) {
            if retention.includes_manual || !self.is_manual(&file).await? {
                expired.push(file);
            }
        }
        let deleted = self.delete_all(expired.iter()).await?;
        let before = now - TimeDelta::seconds(UPLOAD_SECS_MAX);
        let interrupted = timeline
            .incomplete
            .iter()
            .filter(|it| it.name.unix_secs() < before.timestamp());
        self.abort_all(interrupted).await?;
        if let Location::Directory(directory) = &self.location {
            let cluster = std::path::Path::new(directory).join(&timeline.cluster);
            let deleted = partial::delete(&cluster, before.into());
            deleted.map_err(|error| anyhow!("{directory}: {error}"))?;
        }
        Ok(deleted)
    }

    /// Deletes all files of a timeline. Returns the deleted full backups.
    pub async fn delete_timeline(&self, timeline: &Timeline) -> anyhow::Result<Vec<Backup>> {
        self.abort_all(timeline.incomplete.iter()).await?;
        // The full backups go first, so that an interruption leaves no older state as the newest.
        let deleted = self.delete_all(timeline.files()).await?;
        let heartbeat = Heartbeat::file_name(timeline.id);
        self.delete_named(&timeline.cluster, &heartbeat).await?;
        Ok(deleted)
    }

    /// Reads the description again, because a timeline has none for files of format 1.
    async fn is_manual(&self, file: &Backup) -> anyhow::Result<bool> {
        if !file.name.is_full() {
            return Ok(false);
        }
        let description = self.describe(file).await?;
        Ok(description.is_some_and(|it| !it.is_automatic()))
    }

    async fn abort_all(&self, uploads: impl Iterator<Item = &Backup>) -> anyhow::Result<()> {
        for upload in uploads {
            if let Some(target) = self.upload_target(&upload.cluster, &upload.name) {
                target.abort_recorded().await.map_err(store_error)?;
            }
            self.delete(upload).await?;
        }
        Ok(())
    }

    async fn delete_all(
        &self,
        files: impl Iterator<Item = &Backup>,
    ) -> anyhow::Result<Vec<Backup>> {
        let mut fulls = Vec::new();
        for file in files {
            self.delete(file).await?;
            fulls.extend(file.name.is_full().then(|| file.clone()));
        }
        Ok(fulls)
    }

    /// Deletes a backup or an increment. The metadata file is deleted first, so an interrupted
    /// deletion leaves an incomplete backup.
    pub async fn delete(&self, file: &Backup) -> anyhow::Result<()> {
        let suffixes: &[&str] = if file.name.is_full() {
            &[DESCRIPTION, "", UPLOAD_RECORD]
        } else {
            &[""]
        };
        for suffix in suffixes {
            let name = format!("{}{suffix}", file.name);
            self.delete_named(&file.cluster, &name).await?;
        }
        Ok(())
    }

    async fn delete_named(&self, cluster: &str, name: &str) -> anyhow::Result<()> {
        self.delete_at(&self.path(cluster, name)).await?;
        match self.escaped_path(cluster, name) {
            Some(path) => unless_forbidden(self.delete_at(&path).await),
            None => Ok(()),
        }
    }

    async fn delete_at(&self, path: &Path) -> anyhow::Result<()> {
        match self.store.objects.delete(path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(store_error(error)),
        }
    }
}
