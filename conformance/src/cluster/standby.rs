//! Runs the commands of `docs/operating/standby.md`. The cluster stands in for systemd.

use super::{Cluster, START_LIMIT};
use crate::{binaries, command, metrics, wait};
use std::fs;
use std::path::Path;

const LAG: &str = "sternpost_learner_lag_seconds";

impl Cluster {
    /// Adds and starts a standby, and waits until it has caught up. Returns its number.
    ///
    /// # Panics
    /// When the cluster refuses for too long.
    pub async fn add_standby(&mut self) -> usize {
        let variables = [
            ("STANDBY_URL", self.urls(self.size()).0),
            ("ETCDCTL_ENDPOINTS", self.endpoints()),
        ];
        let etcdctl = binaries::etcdctl().display().to_string();
        let add = commands("Add the standby").replace("etcdctl", &etcdctl);
        wait::until("the standby is added", START_LIMIT, || {
            let output = command::run_with(Path::new("sh"), &["-c", &add], &variables);
            (output.code == 0 || output.errors.contains("already exists")).then_some(())
        });
        let standby = self.join().await;
        self.spawn(standby);
        self.wait_caught_up(standby, 0, START_LIMIT).await;
        standby
    }

    /// Makes the standby a cluster of one member.
    ///
    /// # Panics
    /// When a command fails, or leaves a setting behind.
    pub fn promote_standby(&mut self, standby: usize) {
        let file = self.member(standby).dir().join("settings");
        let settings = || fs::read_to_string(&file).expect("the first command writes the file");
        for line in commands("Promote the standby").replace("sudo ", "").lines() {
            if line.starts_with("systemctl restart ") {
                let settings = settings();
                let pairs = settings.lines().filter_map(|it| it.split_once('='));
                let variables = pairs.map(|(name, value)| (name.into(), value.into()));
                self.set_environment(standby, variables.collect());
                self.stop(standby);
                self.start(standby);
            } else if !line.starts_with("SETTINGS=") {
                let variables = [("SETTINGS", file.display().to_string())];
                let output = command::run_with(Path::new("sh"), &["-c", line], &variables);
                assert_eq!(output.code, 0, "{line}: {}", output.errors);
            }
        }
        assert_eq!(settings(), "");
        self.set_environment(standby, Vec::new());
    }

    /// Waits until the first member reports a lag, in seconds, that meets a condition.
    pub fn wait_standby_lag(&self, condition: impl Fn(f64) -> bool) {
        wait::until(LAG, START_LIMIT, || {
            let page = self.credentials().get(self.endpoint(0), "/metrics").ok()?;
            let mut lags = metrics::samples(&page.body, &[LAG]).into_values();
            lags.any(&condition).then_some(())
        });
    }
}

/// The first block of commands below a heading.
fn commands(heading: &str) -> String {
    let page = binaries::root().join("docs/operating/standby.md");
    let page = fs::read_to_string(page).expect("the page exists");
    let (_, section) = page
        .split_once(&format!("## {heading}"))
        .expect("it has the section");
    let (_, block) = section.split_once("```sh\n").expect("it has commands");
    block
        .split_once("```")
        .expect("the block ends")
        .0
        .to_owned()
}
