//! Lets `cluster recover` look at this member's backups, and restore them.
//!
//! The restore runs while the member still has its data, so a failure changes nothing. The finished
//! restore moves to `<data-dir>/sternpost-recovered`. The member then retires its data and restarts,
//! and a start that finds both installs the restored data.

use super::staged_restore::{self, StagedRestore};
use crate::backup::{BackupPlan, list_catalog, own_hosts};
use anyhow::{Context as _, anyhow, bail};
use futures_util::future::BoxFuture;
use std::time::Duration;
use sternpost_autojoin::Archive;
use sternpost_backup::{Catalog, Recipients, Repository, Scope, Timeline, lineage};
use sternpost_config::Config;
use sternpost_proto::internal::{ArchiveEnd, FindArchiveEndResponse, RestoreClusterRequest};
use sternpost_raft::RaftNode;
use sternpost_storage::layout;
use tokio::sync::Mutex;

/// How often to check whether the restore has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The backup location of a running member.
pub struct MemberArchive {
    config: Config,
    node: RaftNode,
    /// Restores share one staging directory.
    restoring: Mutex<()>,
}

impl MemberArchive {
    pub fn new(config: &Config, node: &RaftNode) -> Self {
        Self {
            config: config.clone(),
            node: node.clone(),
            restoring: Mutex::new(()),
        }
    }

    fn start_restore(&self, request: &RestoreClusterRequest) -> anyhow::Result<StagedRestore> {
        let config = &self.config;
        if !config.wal_dir.as_os_str().is_empty() {
            bail!(
                "a member with --wal-dir can't restore its backups: run `sternpost snapshot restore`, or add --from member"
            );
        }
        let state = request
            .state
            .as_ref()
            .context("the request names no state")?;
        let mut options = config.sternpost_restore_options.clone();
        // The other options choose a state for a start without data.
        options.retain(|it| it.starts_with("identity="));
        let recipients = Recipients::parse(&config.sternpost_backup_recipients)?;
        if options.is_empty() && recipients.is_some_and(|it| it.encrypts()) {
            bail!(
                "the backups are encrypted: restart the member with --sternpost-restore-options identity=FILE (in the chart: restore.identitySecret), or add --from member"
            );
        }
        options.push(format!("at-point={}:{}", state.timeline, state.index));
        options.push(format!("raise-revision={}", !request.keeps_revision));
        StagedRestore::start(config, &config.sternpost_backup_url, &options)
    }
}

#[tonic::async_trait]
impl Archive for MemberArchive {
    async fn find_end(&self) -> anyhow::Result<FindArchiveEndResponse> {
        let Some(plan) = BackupPlan::new(&self.config)?.filter(|it| it.location.may_exist()) else {
            return Ok(FindArchiveEndResponse::default());
        };
        let cluster_id = self.node.identity().cluster_id;
        let lineage = lineage::of(self.node.reads().view().lineage(), cluster_id);
        let hosts = own_hosts(&self.config);
        list_catalog(plan.location, async move |repository| {
            let cluster = format!("{cluster_id:016x}");
            let mut catalog = Catalog::load_around(repository, Some(&cluster)).await?;
            let (own, highest_revision) = (lineage[0].timeline, catalog.highest_revision(&lineage));
            catalog.retain_hosts(&hosts);
            let end = match catalog.continuation(own) {
                Some(timeline) => end_of(timeline, repository, own).await?,
                None if catalog
                    .get(cluster_id)
                    .is_some_and(|it| it.fulls.is_empty() && !it.restorable().is_empty()) =>
                {
                    bail!("they name no log entries, so only `sternpost check` can compare them")
                }
                None => None,
            };
            let left_out = catalog.left_out(repository, &Scope::default()).await;
            let lost = left_out.iter().filter(|it| it.is_rolled_back);
            Ok(FindArchiveEndResponse {
                end,
                rolled_back: lost.map(|it| it.timeline.id).collect(),
                highest_revision,
            })
        })
        .await
    }

    async fn restore(
        &self,
        request: &RestoreClusterRequest,
        confirm: BoxFuture<'_, anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let _turn = self
            .restoring
            .try_lock()
            .map_err(|_| anyhow!("the member is restoring already"))?;
        let mut restore = self.start_restore(request)?;
        tracing::warn!("membership: recovery requested; restoring the backups");
        while !restore.is_done()? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        confirm.await?;
        let recovered = layout::recovered(&self.config.data_dir);
        staged_restore::discard(&recovered);
        layout::rename(&restore.staging, &recovered)
            .map_err(|error| anyhow!("can't keep the restored data: {error}"))
    }
}

/// The last restorable state of a timeline, for a member on the timeline `own`.
async fn end_of(
    timeline: &Timeline,
    repository: &Repository,
    own: u64,
) -> anyhow::Result<Option<ArchiveEnd>> {
    let Some(last) = timeline.ranges().pop().map(|it| it.last) else {
        return Ok(None);
    };
    Ok(Some(ArchiveEnd {
        timeline: last.timeline,
        index: last.index,
        revision: last.revision,
        unix_millis: last.unix_millis,
        is_later_timeline: last.timeline != own,
        history: Some(timeline.newest_history(repository, last).await?),
    }))
}
