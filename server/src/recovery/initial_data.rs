//! Decides whether a cluster that `--sternpost-join` bootstraps starts empty or from a backup.
//!
//! Only the elected founder does this, so no member has data. During a restore, it keeps answering
//! probes and surveying the others. The result is installed only if it is still elected afterwards.

use super::staged_restore::{self, StagedRestore};
use crate::backup::own_hosts;
use anyhow::{anyhow, bail};
use std::time::{Duration, Instant};
use sternpost_backup::{BackupPlan, Catalog, Location, Repository, Scope, Timeline};
use sternpost_config::{Config, IfBackupsExist};

/// The pause after a failure. Each attempt may download a whole backup.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The time limit for listing the backups.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
const CHOICES: &str = "set --sternpost-restore-url (in the chart: restore.url) to restore a backup, \
    or --sternpost-if-backups-exist=ignore (restore.ifBackupsExist) to start empty";

/// The data of a new cluster. Dropping it ends a running restore.
pub struct InitialData<'a> {
    config: &'a Config,
    state: State,
}

enum State {
    Undecided,
    Empty,
    Restoring(StagedRestore),
    Failed(String, Instant),
}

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
        let is_unused = url.is_empty() && policy == IfBackupsExist::Ignore;
        if !is_unused && config.sternpost_join.is_empty() {
            bail!("--sternpost-restore-url and --sternpost-if-backups-exist need --sternpost-join");
        }
        let may_restore = !url.is_empty() || policy == IfBackupsExist::Restore;
        if may_restore && !config.wal_dir.as_os_str().is_empty() {
            bail!(
                "a member with --wal-dir can't restore at its start: run `sternpost snapshot restore`"
            );
        }
        Ok(Self {
            config,
            state: if is_unused {
                State::Empty
            } else {
                State::Undecided
            },
        })
    }

    /// Takes the next step. Succeeds only without waiting, so that the caller's last survey is
    /// recent. The error describes the progress or the problem.
    pub async fn prepare(&mut self) -> Result<(), String> {
        let next = match &mut self.state {
            State::Empty => return Ok(()),
            State::Failed(why, at) if at.elapsed() < RETRY_AFTER => return Err(why.clone()),
            State::Undecided | State::Failed(..) => self.decide().await,
            State::Restoring(restore) => match restore.is_done() {
                Ok(true) => return Ok(()),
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
            State::Restoring(done) => {
                staged_restore::install(self.config, &done.staging).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    async fn decide(&self) -> anyhow::Result<State> {
        let config = self.config;
        if !config.sternpost_restore_url.is_empty() {
            return self.restore(&config.sternpost_restore_url, None);
        }
        let Some(plan) = BackupPlan::new(config)? else {
            return Ok(State::Empty);
        };
        let listing = async { Catalog::load(&Repository::create(&plan.location)?, None).await };
        let listed = tokio::time::timeout(LIST_TIMEOUT, listing).await;
        let listed = listed.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let mut catalog = listed.map_err(|error| {
            anyhow!(
                "can't look for backups in --sternpost-backup-url: {error}; repair that, {CHOICES}"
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
            [] if doubtful.is_empty() => Ok(State::Empty),
            [] => Err(anyhow!(
                "no member has data, but --sternpost-backup-url has backups from other addresses (timelines {doubtful:?}): {CHOICES}"
            )),
            [only] if restores && only.was_taken_at(&hosts) == Some(true) => {
                self.restore(&config.sternpost_backup_url, Some(only.id))
            }
            ref found => {
                let ids: Vec<u64> = found.iter().map(|it| it.id).collect();
                Err(anyhow!(
                    "no member has data, but --sternpost-backup-url has backups that may be this cluster's (timelines {ids:?}): {CHOICES}"
                ))
            }
        }
    }

    fn restore(&self, url: &str, timeline: Option<u64>) -> anyhow::Result<State> {
        let mut options = self.config.sternpost_restore_options.clone();
        options.extend(timeline.map(|id| format!("timeline={id}")));
        StagedRestore::start(self.config, url, &options).map(State::Restoring)
    }
}

/// Whether both the backups and this process have the names of Kubernetes services. Those outlive
/// machines, so other names mean another release. Other addresses may be those of a replacement.
fn is_of_a_release(timeline: &Timeline, hosts: &[String]) -> bool {
    let is_service = |host: &String| host.split('.').any(|label| label == "svc");
    timeline.join_hosts().any(is_service) && hosts.iter().any(is_service)
}
