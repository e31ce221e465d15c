//! Decides whether a new cluster starts empty, from a backup, or not at all.
//!
//! With `--sternpost-join`, only the elected founder does this. During a restore, it keeps answering
//! probes and surveying the others. The result is installed only if it is still elected afterwards.

use super::staged_restore::{self, StagedRestore};
use crate::backup::own_hosts;
use anyhow::{anyhow, bail};
use std::time::{Duration, Instant};
use sternpost_backup::{
    BackupPlan, Catalog, Location, Repository, Scope, Timeline,
    lineage::{self, Branch},
};
use sternpost_config::{Config, IfBackupsExist};
use sternpost_storage::{StorageOptions, layout, offline::Replay};

/// The pause after a failure. Each attempt may download a whole backup.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The time limit for listing the backups.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
const CHOICES: &str = "set --sternpost-restore-url (in the chart: restore.url) to restore a backup, \
    or --sternpost-if-backups-exist=ignore (restore.ifBackupsExist) to start empty";
const CHOICES_WITHOUT_JOIN: &str = "stop this member and restore a backup with `sternpost snapshot restore`, \
    or set --sternpost-if-backups-exist=ignore to start empty";
const CHOICE_WITH_URL: &str = "or set --sternpost-if-backups-exist=ignore (in the chart: restore.ifBackupsExist) \
    to restore without this check";
const REPEATED: &str = "--sternpost-restore-url names a state that this cluster was restored from before, and \
    --sternpost-backup-url has its later writes: set --sternpost-restore-url to that location to get them back, or \
    --sternpost-if-backups-exist=ignore to give them up (in the chart: restore.url, restore.ifBackupsExist)";

/// The data of a new cluster. Dropping it ends a running restore.
pub struct InitialData<'a> {
    config: &'a Config,
    state: State,
}

enum State {
    Undecided,
    Empty,
    /// With the states that this cluster's backups were restored from.
    Restoring(StagedRestore, Vec<Source>),
    Restored(StagedRestore),
    /// `--sternpost-restore-url` is left over from an earlier restore.
    Repeated,
    Failed(String, Instant),
}

/// The timeline, log index and revision of a restored state. A snapshot of etcd has only a revision.
type Source = (u64, u64, i64);

impl<'a> InitialData<'a> {
    /// Checks the flags.
    pub fn new(config: &'a Config) -> anyhow::Result<Self> {
        let (url, policy) = (
            &config.sternpost_restore_url,
            config.sternpost_if_backups_exist,
        );
        if !url.is_empty() {
            Location::parse(url).map_err(|error| anyhow!("--sternpost-restore-url: {error}"))?;
        }
        let may_restore = !url.is_empty() || policy == IfBackupsExist::Restore;
        if may_restore && config.sternpost_join.is_empty() {
            bail!(
                "--sternpost-restore-url and --sternpost-if-backups-exist=restore need --sternpost-join"
            );
        }
        if may_restore && !config.wal_dir.as_os_str().is_empty() {
            bail!(
                "a member with --wal-dir can't restore at its start: run `sternpost snapshot restore`"
            );
        }
        Ok(Self {
            config,
            state: if url.is_empty() && !looks_at_backups(config) {
                State::Empty
            } else {
                State::Undecided
            },
        })
    }

    /// Why a member without `--sternpost-join` must not found a cluster.
    pub async fn obstacle(&self) -> Option<String> {
        self.decide().await.err().map(|why| why.to_string())
    }

    /// Takes the next step. Succeeds only without waiting, so that the caller's last survey is
    /// recent. The error describes the progress or the problem.
    pub async fn prepare(&mut self) -> Result<(), String> {
        let next = match &mut self.state {
            State::Empty | State::Restored(_) => return Ok(()),
            State::Repeated => return Err(REPEATED.to_owned()),
            State::Failed(why, at) if at.elapsed() < RETRY_AFTER => return Err(why.clone()),
            State::Undecided | State::Failed(..) => self.decide().await,
            State::Restoring(restore, _) => match restore.is_done() {
                Ok(true) => std::mem::replace(&mut self.state, State::Undecided).checked(),
                Ok(false) => return Err(format!("restoring a backup: {}", restore.progress())),
                Err(why) => Err(why),
            },
        };
        self.state = next.unwrap_or_else(|why| State::Failed(why.to_string(), Instant::now()));
        Err("preparing the data of the new cluster".to_owned())
    }

    /// Moves restored data into the vacant data directory. Returns whether there was any.
    pub fn install(&self) -> anyhow::Result<bool> {
        match &self.state {
            State::Restored(done) => {
                staged_restore::install(self.config, &done.staging).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    async fn decide(&self) -> anyhow::Result<State> {
        let config = self.config;
        let choices = match (
            config.sternpost_join.is_empty(),
            config.sternpost_restore_url.is_empty(),
        ) {
            (true, _) => CHOICES_WITHOUT_JOIN,
            (false, true) => CHOICES,
            (false, false) => CHOICE_WITH_URL,
        };
        let mut catalog = list(config).await.map_err(|error| {
            anyhow!(
                "can't look for backups in --sternpost-backup-url: {error}; repair that, {choices}"
            )
        })?;
        let hosts = own_hosts(config);
        let restores = config.sternpost_if_backups_exist == IfBackupsExist::Restore;
        let current = catalog.current(&Scope::default()).into_iter();
        let doubtful = current.filter(|it| restores || !is_of_a_release(it, &hosts));
        let doubtful: Vec<u64> = doubtful.map(|it| it.id).collect();
        catalog.retain_hosts(&hosts);
        // An attempt that was given up before its first full backup must not block the next.
        if catalog.timelines.iter().any(|it| !it.is_unfinished()) {
            catalog.timelines.retain(|it| !it.is_unfinished());
        }
        match catalog.current(&Scope::default())[..] {
            ref own if !config.sternpost_restore_url.is_empty() => {
                let earlier = own
                    .iter()
                    .filter(|it| !it.is_unfinished())
                    .flat_map(|it| sources(&it.lineage));
                self.restore(&config.sternpost_restore_url, None, earlier.collect())
            }
            [] if doubtful.is_empty() => Ok(State::Empty),
            [] => Err(anyhow!(
                "no member has data, but --sternpost-backup-url has backups from other addresses (timelines {doubtful:?}): {choices}"
            )),
            [only] if restores && only.was_taken_at(&hosts) == Some(true) => {
                self.restore(&config.sternpost_backup_url, Some(only.id), Vec::new())
            }
            ref found => {
                let ids: Vec<u64> = found.iter().map(|it| it.id).collect();
                Err(anyhow!(
                    "no member has data, but --sternpost-backup-url has backups that may be this cluster's (timelines {ids:?}): {choices}"
                ))
            }
        }
    }

    fn restore(
        &self,
        url: &str,
        timeline: Option<u64>,
        earlier: Vec<Source>,
    ) -> anyhow::Result<State> {
        let mut options = self.config.sternpost_restore_options.clone();
        options.extend(timeline.map(|id| format!("timeline={id}")));
        StagedRestore::start(self.config, url, &options).map(|it| State::Restoring(it, earlier))
    }
}

impl State {
    /// The state after a restore has finished.
    fn checked(self) -> anyhow::Result<Self> {
        let Self::Restoring(done, earlier) = self else {
            return Ok(self);
        };
        let store = layout::store(&layout::staged_member(&done.staging));
        let view = Replay::open(Some(&StorageOptions::for_import(&store)))?.finish();
        let source = sources(&lineage::of(view.lineage(), 0)).next();
        Ok(if source.is_some_and(|it| earlier.contains(&it)) {
            Self::Repeated
        } else {
            Self::Restored(done)
        })
    }
}

/// The state that each restore in a lineage has continued, the newest first.
fn sources(lineage: &[Branch]) -> impl Iterator<Item = Source> {
    let parents = lineage.iter().skip(1).map(|it| it.timeline).chain([0]);
    let restores = lineage
        .iter()
        .zip(parents)
        .filter(|it| it.0.cause == "restored");
    restores.map(|(own, parent)| (parent, own.parent_index, own.parent_revision))
}

fn looks_at_backups(config: &Config) -> bool {
    !config.sternpost_backup_url.is_empty()
        && config.sternpost_if_backups_exist != IfBackupsExist::Ignore
}

/// The backups that count.
async fn list(config: &Config) -> anyhow::Result<Catalog> {
    let plan =
        BackupPlan::new(config)?.filter(|it| looks_at_backups(config) && it.location.may_exist());
    let Some(plan) = plan else {
        return Ok(Catalog::default());
    };
    let repository = Repository::open(&plan.location)?;
    tokio::time::timeout(LIST_TIMEOUT, Catalog::load(&repository, None)).await?
}

/// Whether both the backups and this process have the names of Kubernetes services. Those outlive
/// machines, so other names mean another release. Other addresses may be those of a replacement.
fn is_of_a_release(timeline: &Timeline, hosts: &[String]) -> bool {
    let is_service = |host: &String| host.split('.').any(|label| label == "svc");
    timeline.join_hosts().any(is_service) && hosts.iter().any(is_service)
}
