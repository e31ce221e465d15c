//! Other writers and deleters in the cluster's location: trial restores, twins, members with other
//! flags, and the operator's commands.

use super::world::{RECIPIENTS, World, plan, poll};
use crate::archive::status::{Status, cluster_status};
use rand::{RngExt as _, seq::IndexedRandom as _};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_proto::etcdserverpb as pb;

const SEVERAL: &str = "several histories";
const AGE_HEADER: &[u8] = b"age-encryption.org/";

impl World {
    /// Runs a restored copy with the same location and without keys, while the cluster is idle or down.
    pub async fn trial_restore(&mut self) {
        self.settle().await;
        let is_down = self.random.random();
        if is_down {
            self.cluster.kill_all();
        }
        let mut trial = plan(1, &self.variables_without_keys()).prepare();
        let (own, flags) = (&self.history().timeline, trial.member(0).restore_flags());
        let flags = format!("--timeline {own} {}", flags.join(" "));
        self.run_restore(&flags).expect("the state is archived");
        trial.start(0);
        put(&trial, "trial").await;
        poll("the trial has backups", Duration::from_millis(100), || {
            cluster_status(&trial).iter().any(Status::archives)
        });
        trial.kill_all();
        let extract = ["backup", "extract", &self.url, "--prefix=none"];
        poll("a restore asks", Duration::from_millis(300), || {
            BackupTool::default().run(&extract).errors.contains(SEVERAL)
        });
        self.check_drill_fails(&[]);
        self.check_location();
        let trial = self.unknown_timeline();
        BackupTool::hours_later(self.dir.path()).done(&self.prune_all(&trial));
        if is_down {
            self.start();
        }
    }

    fn prune_all<'a>(&'a self, timeline: &'a str) -> [&'a str; 7] {
        [
            "backup",
            "prune",
            "--url",
            &self.url,
            "--timeline",
            timeline,
            "--all",
        ]
    }

    /// Saves two histories in one timeline: those of two clusters that etcd founded, or those before
    /// and after a machine was reverted.
    pub async fn twins(&mut self) {
        let mut twin = Plan::new(Kind::Etcd, 1).start();
        if self.random.random() {
            twin.switch_in_place(0);
        }
        twin.stop(0);
        let copy = twin.copy_data(0);
        let mut names = Vec::new();
        for value in ["one", "other"] {
            twin.restore_data(&copy);
            twin.switch_in_place(0);
            for _ in 0..self.random.random_range(1..4) {
                put(&twin, value).await;
            }
            let keys = self.recipient.as_deref().unwrap_or("none");
            names.push(self.save(twin.endpoint(0), &["--recipients", keys]));
        }
        let (tool, timeline) = (BackupTool::default(), self.unknown_timeline());
        let choice = ["--url", &self.url, "--timeline", &timeline];
        let run = |words: &[&'static str]| [&["backup"], words, &choice[..]].concat();
        let refused = tool.fails(&run(&["extract", "--prefix=none"]));
        assert!(refused.contains(SEVERAL), "{refused}");
        self.check_drill_fails(&["--timeline", &timeline]);
        assert_eq!(tool.done(&run(&["prune", "--keep=1"])), "");
        tool.fails(&run(&["prune", "--all"]));
        let first = format!("{}/{}", self.url, names[0]);
        tool.done(&["backup", "prune", "--url", &first, "--all"]);
        let deleted = tool.done(&run(&["prune", "--all"]));
        assert_eq!(deleted, format!("deleted {}\n", names[1]));
    }

    /// Restarts the members, each with or without the keys.
    pub async fn other_flags(&mut self) {
        self.settle().await;
        self.cluster.kill_all();
        for nth in 0..self.members {
            let variables = if self.random.random() {
                self.variables.clone()
            } else {
                self.variables_without_keys()
            };
            self.cluster.set_environment(nth, variables);
        }
        self.start();
        self.changes().await;
    }

    /// Runs `backup save` without keys.
    pub fn manual_backup(&mut self) {
        let name = self.save(self.cluster.endpoint(0), &[]);
        self.manual.push(name);
    }

    /// Runs any form of `backup prune`.
    pub fn prune(&mut self) {
        let own = self.history().timeline.clone();
        let refused = BackupTool::default().fails(&self.prune_all(&own));
        assert!(refused.contains("still writes"), "{refused}");
        let forms: [&[&str]; 4] = [
            &["prune", "--keep=1"],
            &["prune", "--keep=2"],
            &["prune", "--keep-for=5s"],
            &["prune", "--keep=1", "--timeline", &own],
        ];
        let words = *forms.choose(&mut self.random).expect("there are some");
        self.trace.push(words.join(" "));
        let deleted = self.backup(words);
        self.manual.retain(|name| !deleted.contains(name.as_str()));
    }

    /// No server has deleted a manual backup, and an encrypted location has no plaintext.
    pub fn check_location(&self) {
        for name in &self.manual {
            assert!(Path::new(&self.url).join(name).exists(), "{name} is gone");
        }
        if self.recipient.is_none() {
            return;
        }
        for (_, path) in self.files() {
            assert!(!is_plaintext(&path), "{} is not encrypted", path.display());
        }
    }

    /// Returns the name of the new backup.
    fn save(&self, endpoint: &str, flags: &[&str]) -> String {
        let printed = self.backup(&[&["save", "--endpoints", endpoint], flags].concat());
        let (name, _) = printed.split_once(", ").expect("a row is printed");
        name.to_owned()
    }

    fn variables_without_keys(&self) -> Vec<(String, PathBuf)> {
        let mut variables = self.variables.clone();
        variables.retain(|(name, _)| name != RECIPIENTS);
        variables
    }
}

async fn put(cluster: &Cluster, value: &'static str) {
    let put = pb::PutRequest {
        key: "rival".into(),
        value: value.into(),
        ..Default::default()
    };
    cluster.client(0).kv.put(put).await.expect("a put");
}

/// False for a description, and for a file that was just deleted or is damaged.
fn is_plaintext(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut content = fs::read(path).unwrap_or_default();
    if name.starts_with("Incr-") {
        content = zstd::decode_all(&content[..]).unwrap_or_default();
    }
    let is_encrypted = content.windows(AGE_HEADER.len()).any(|it| it == AGE_HEADER);
    !name.ends_with(".json") && !content.is_empty() && !is_encrypted
}
