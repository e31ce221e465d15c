//! The cluster, the backup location and the model of one seed.

use super::model::{History, Record, State};
use crate::archive::status::cluster_status;
use crate::archive::{LIMIT, YEARLY_FLAG, age_key};
use chrono::{DateTime, Utc};
use rand::{SeedableRng as _, rngs::StdRng};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::{preload, wait};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// Every fifth seed has three members. Each of its timelines waits 12 s for the first backup.
const THREE_MEMBERS_EVERY: u64 = 5;
pub const RECIPIENTS: &str = "ETCD_STERNPOST_BACKUP_RECIPIENTS";

pub struct World {
    pub seed: u64,
    pub random: StdRng,
    pub cluster: Cluster,
    /// The first this many members belong to the cluster.
    pub members: usize,
    pub addresses: Addresses,
    pub variables: Vec<(String, PathBuf)>,
    /// The public key, if the backups are encrypted.
    pub recipient: Option<String>,
    /// The file with the secret key.
    pub identity: String,
    /// The names of the manual backups that the operator hasn't deleted.
    pub manual: Vec<String>,
    pub client: Client,
    /// The last one is that of the running cluster.
    pub histories: Vec<History>,
    /// Whether the location has histories without a common ancestor.
    pub has_unrelated: bool,
    /// Whether the running cluster's timeline began with a rollback that no operator has chosen.
    pub is_rolled_back: bool,
    pub has_clock_jumped: bool,
    pub restores: usize,
    /// The steps and commands so far, for the report of a failure.
    pub trace: Vec<String>,
    pub url: String,
    pub dir: TempDir,
}

impl World {
    /// Starts a cluster. `clock` is the library that shifts its wall clock.
    pub fn new(seed: u64, clock: &Path) -> Self {
        let dir = TempDir::new().expect("the temporary directory is writable");
        let url = dir.path().join("backups");
        let mut variables = vec![
            (preload::VARIABLE.to_owned(), clock.to_owned()),
            ("STERNPOST_CLOCK".to_owned(), dir.path().join("clock")),
            ("ETCD_STERNPOST_BACKUP_URL".to_owned(), url.clone()),
            // Manual backups stay uncompressed, so these timelines have both kinds.
            (
                "ETCD_STERNPOST_BACKUP_COMPRESS".to_owned(),
                (seed % 2).to_string().into(),
            ),
        ];
        let (public, identity) = age_key(dir.path());
        let recipient = (seed % 4 >= 2).then_some(public);
        variables.extend(
            recipient
                .iter()
                .map(|key| (RECIPIENTS.to_owned(), key.into())),
        );
        let members = if seed.is_multiple_of(THREE_MEMBERS_EVERY) {
            3
        } else {
            1
        };
        let addresses = Addresses::loopback();
        let cluster = plan(members, &variables).on(&addresses).start();
        Self {
            seed,
            random: StdRng::seed_from_u64(seed),
            client: cluster.client(0),
            cluster,
            members,
            addresses,
            variables,
            recipient,
            identity,
            manual: Vec::new(),
            histories: Vec::new(),
            has_unrelated: false,
            is_rolled_back: false,
            has_clock_jumped: false,
            restores: 0,
            trace: Vec::new(),
            url: url.display().to_string(),
            dir,
        }
    }

    /// Starts all members.
    pub fn start(&mut self) {
        (0..self.members).for_each(|nth| self.cluster.spawn(nth));
        self.cluster.wait_healthy_all();
        self.client = self.cluster.client(0);
    }

    pub fn history(&self) -> &History {
        self.histories.last().expect("a history has begun")
    }

    fn history_mut(&mut self) -> &mut History {
        self.histories.last_mut().expect("a history has begun")
    }

    pub fn state(&self) -> &State {
        &self
            .history()
            .records
            .last()
            .expect("a history has a state")
            .state
    }

    /// Records that the cluster has begun a timeline, and waits for its first backup.
    pub async fn begin_history(&mut self, mut records: Vec<Record>) {
        records.iter_mut().for_each(|record| record.index = None);
        self.histories.push(History {
            records,
            ..History::default()
        });
        self.record(DateTime::UNIX_EPOCH).await;
        self.settle().await;
        self.history_mut().timeline = self.unknown_timeline();
    }

    /// The timeline in the location that the model doesn't have.
    pub fn unknown_timeline(&self) -> String {
        let mut timelines = self.files().into_iter().map(|(timeline, _)| timeline);
        let new = timelines.find(|id| self.histories.iter().all(|known| known.timeline != *id));
        new.expect("a cluster has begun a timeline")
    }

    /// Adds the cluster's state to the model.
    pub async fn record(&mut self, not_before: DateTime<Utc>) {
        let read = || async {
            let state = State::read(self.client.clone()).await.ok()?;
            let status = self
                .client
                .clone()
                .maintenance
                .status(pb::StatusRequest {})
                .await
                .ok()?;
            // The API counts log entries from 1.
            Some((state, Some(status.into_inner().raft_applied_index - 1)))
        };
        let (state, index) = wait::until_async("the cluster answers", LIMIT, read).await;
        self.history_mut().push(Record {
            state,
            index,
            not_before,
            archived_by: None,
        });
    }

    /// Writes a key, and waits until a member reports that the write can be restored.
    pub async fn settle(&mut self) {
        let before = self.state().revision;
        while self.state().revision == before {
            self.put().await;
        }
        let revision = self.state().revision;
        poll(
            "the revision is archived",
            Duration::from_millis(100),
            || {
                cluster_status(&self.cluster)
                    .iter()
                    .any(|it| it.archives() && it.archived == revision)
            },
        );
        self.history_mut()
            .records
            .last_mut()
            .expect("it was just added")
            .archived_by = Some(Utc::now());
    }

    /// Runs a command of `backup` that must succeed.
    pub fn backup(&self, words: &[&str]) -> String {
        BackupTool::default().done(&[&["backup"], words, &["--url", &self.url]].concat())
    }

    /// The finished files in the location, each with its timeline.
    pub fn files(&self) -> Vec<(String, PathBuf)> {
        let list = |dir: PathBuf| {
            fs::read_dir(dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
        };
        let named = list(self.url.clone().into())
            .flat_map(list)
            .filter_map(|path| {
                let name = path
                    .file_name()?
                    .to_str()
                    .filter(|name| !name.contains('#'))?;
                Some((name.split('-').nth(3)?.to_owned(), path))
            });
        let mut files: Vec<_> = named.collect();
        files.sort();
        files
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            for nth in 0..self.members {
                let _ = fs::write(
                    self.dir.path().join(format!("log{nth}")),
                    self.cluster.member(nth).log_text(),
                );
            }
            println!(
                "seed {} FAILED, see {}: {}",
                self.seed,
                self.dir.path().display(),
                self.trace.join(", ")
            );
        }
    }
}

pub fn plan(members: usize, variables: &[(String, PathBuf)]) -> Plan {
    Plan::new(Kind::Sternpost, members)
        .without_fsync()
        .flag("--sternpost-backup-archive-interval=100ms")
        .flag("--sternpost-backup-retention=2")
        .flag("--max-request-bytes=4000000")
        .flag("--sternpost-if-backups-exist=ignore")
        .flag(YEARLY_FLAG)
        .environment(variables.to_vec())
}

/// Waits for a condition that is too costly to check more often than `every`.
pub fn poll(what: &str, every: Duration, mut holds: impl FnMut() -> bool) {
    wait::until(what, LIMIT, || {
        std::thread::sleep(every);
        holds().then_some(())
    });
}
