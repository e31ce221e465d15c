//! Decides whether a cluster that `--sternpost-join` bootstraps starts empty or from a backup.
//!
//! Only the elected founder does this, so no member has data. It runs `snapshot restore` as a child
//! process into a staging directory, and meanwhile keeps answering probes and surveying the others.
//! The result is installed only if the founder is still elected afterwards.

use std::{
    fs::{self, File},
    io,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use sternpost_backup::{BackupPlan, Catalog, Location, Repository, Scope};
use sternpost_config::{Config, IfBackupsExist, join_urls};

/// The pause after a failure. Each attempt may download a whole backup.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The time limit for listing the backups.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
const CHOICES: &str = "set --sternpost-restore-url (in the chart: restore.url) to restore a backup, \
    or --sternpost-if-backups-exist=ignore (restore.ifBackupsExist) to start empty";

/// The data of a new cluster. Dropping it ends a running restore.
pub struct InitialData<'a> {
    config: &'a Config,
    /// Holds the child's `data` directory and its `output`.
    staging: PathBuf,
    state: State,
}

enum State {
    Undecided,
    Empty,
    Restoring(Child),
    Restored,
    Failed(String, Instant),
}

impl<'a> InitialData<'a> {
    /// Checks the flags.
    pub fn new(config: &'a Config) -> Result<Self, String> {
        let (url, policy) = (
            &config.sternpost_restore_url,
            config.sternpost_if_backups_exist,
        );
        if !url.is_empty() {
            Location::parse(url).map_err(|error| format!("--sternpost-restore-url: {error}"))?;
        }
        let is_unused = url.is_empty() && policy == IfBackupsExist::Ignore;
        if !is_unused && config.sternpost_join.is_empty() {
            return Err(
                "--sternpost-restore-url and --sternpost-if-backups-exist need --sternpost-join"
                    .to_owned(),
            );
        }
        let may_restore = !url.is_empty() || policy == IfBackupsExist::Restore;
        if may_restore && !config.wal_dir.as_os_str().is_empty() {
            return Err("a member with --wal-dir can't restore at its start: run `sternpost snapshot restore`".to_owned());
        }
        Ok(Self {
            config,
            staging: config.data_dir.join("initial"),
            state: if is_unused {
                State::Empty
            } else {
                State::Undecided
            },
        })
    }

    /// Takes the next step. Succeeds if the data was ready before the call, so that the caller's
    /// last survey is recent. The error describes the progress or the problem.
    pub async fn prepare(&mut self) -> Result<(), String> {
        let next = match &mut self.state {
            State::Empty | State::Restored => return Ok(()),
            State::Failed(why, at) if at.elapsed() < RETRY_AFTER => return Err(why.clone()),
            State::Undecided | State::Failed(..) => self.decide().await,
            State::Restoring(child) => match child.try_wait().map_err(|it| it.to_string())? {
                None => {
                    let output = self.output();
                    let progress = output.lines().next_back().unwrap_or_default();
                    return Err(format!("restoring a backup: {progress}"));
                }
                Some(status) if status.success() => Ok(State::Restored),
                Some(status) => Err(format!("the restore failed ({status}): {}", self.output())),
            },
        };
        self.state = next.unwrap_or_else(|why| State::Failed(why, Instant::now()));
        Err("preparing the data of the new cluster".to_owned())
    }

    /// Moves restored data into the vacant data directory. Returns whether there was any.
    pub fn install(&self) -> io::Result<bool> {
        if !matches!(self.state, State::Restored) {
            return Ok(false);
        }
        let member = self.config.data_dir.join("member");
        if member.exists() {
            fs::rename(&member, self.staging.join("vacant"))?;
        }
        fs::rename(self.staging.join("data/member"), member)?;
        File::open(&self.config.data_dir)?.sync_all()?;
        tracing::warn!(
            output = self.output(),
            "membership: restored the cluster from a backup"
        );
        Ok(true)
    }

    /// Ends a running restore, and deletes what this or an interrupted restore has left.
    pub fn discard(&mut self) {
        self.stop();
        let _ = fs::remove_dir_all(&self.staging);
    }

    fn stop(&mut self) {
        if let State::Restoring(child) = &mut self.state {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }

    async fn decide(&mut self) -> Result<State, String> {
        let config = self.config;
        if !config.sternpost_restore_url.is_empty() {
            return self.restore(&config.sternpost_restore_url, None);
        }
        let Some(plan) = BackupPlan::new(config)? else {
            return Ok(State::Empty);
        };
        let listing = async { Catalog::load(&Repository::create(&plan.location)?, None).await };
        let listed = tokio::time::timeout(LIST_TIMEOUT, listing).await;
        let listed = listed.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        let mut catalog = listed.map_err(|error| {
            format!(
                "can't look for backups in --sternpost-backup-url: {error}; repair that, {CHOICES}"
            )
        })?;
        let hosts = config.join_hosts();
        catalog
            .timelines
            .retain(|it| it.was_taken_at(&hosts) != Some(false));
        // An attempt that was given up before its first full backup must not block the next.
        if catalog.timelines.iter().any(|it| !it.is_unfinished()) {
            catalog.timelines.retain(|it| !it.is_unfinished());
        }
        let restores = config.sternpost_if_backups_exist == IfBackupsExist::Restore;
        match catalog.current(&Scope::default())[..] {
            [] => Ok(State::Empty),
            [only] if restores && only.was_taken_at(&hosts) == Some(true) => {
                self.restore(&config.sternpost_backup_url, Some(only.id))
            }
            ref found => {
                let ids: Vec<u64> = found.iter().map(|it| it.id).collect();
                Err(format!(
                    "no member has data, but --sternpost-backup-url has backups that may be this cluster's (timelines {ids:?}): {CHOICES}"
                ))
            }
        }
    }

    fn restore(&mut self, url: &str, timeline: Option<u64>) -> Result<State, String> {
        self.discard();
        let config = self.config;
        let failed = |error: io::Error| format!("can't start the restore: {error}");
        fs::create_dir(&self.staging).map_err(failed)?;
        let s3 = [
            ("AWS_ENDPOINT_URL_S3", &config.sternpost_backup_s3_endpoint),
            ("AWS_REGION", &config.sternpost_backup_s3_region),
        ];
        let peer_urls = &config.initial_advertise_peer_urls;
        let members: Vec<String> = peer_urls
            .iter()
            .map(|url| format!("{}={url}", config.name))
            .collect();
        let options = [
            format!("name={}", config.name),
            format!("initial-cluster={}", members.join(",")),
            format!("initial-advertise-peer-urls={}", join_urls(peer_urls)),
            // The IDs derive from the token, and must differ from those of any earlier restore.
            format!("initial-cluster-token={:x}", rand::random::<u64>()),
        ];
        let options = options.iter().chain(&config.sternpost_restore_options);
        let child = Command::new("/proc/self/exe")
            .arg0("sternpost")
            .args(["snapshot", "restore", url, "--data-dir"])
            .arg(self.staging.join("data"))
            .args(options.map(|option| format!("--{option}")))
            .args(timeline.map(|id| format!("--timeline={id}")))
            .envs(s3.into_iter().filter(|(_, value)| !value.is_empty()))
            .stdin(Stdio::null())
            .stderr(File::create(self.staging.join("output")).map_err(failed)?)
            .spawn();
        child.map(State::Restoring).map_err(failed)
    }

    fn output(&self) -> String {
        fs::read_to_string(self.staging.join("output")).unwrap_or_default()
    }
}

impl Drop for InitialData<'_> {
    fn drop(&mut self) {
        self.stop();
    }
}
