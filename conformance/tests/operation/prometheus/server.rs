//! A real Prometheus that scrapes a cluster.

use serde_json::Value;
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use sternpost_conformance::{binaries, http, port::ReservedPort, wait};
use tempfile::TempDir;

/// Time limit for Prometheus to start with an empty data directory.
const START_LIMIT: Duration = Duration::from_secs(60);
/// The job name in deployment files, rules and dashboards.
pub const JOB: &str = "etcd";

/// A Prometheus process. It is stopped when this is dropped.
pub struct Prometheus {
    process: Child,
    address: String,
    _dir: TempDir,
}

impl Prometheus {
    /// Scrapes the members every second, and evaluates the rules of a file.
    pub fn start(targets: &[&str], rules: &Path) -> Self {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let config = serde_json::json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [rules],
            "scrape_configs": [{ "job_name": JOB, "static_configs": [{ "targets": targets }] }],
        });
        let file = dir.path().join("prometheus.yml");
        std::fs::write(&file, config.to_string()).expect("the file is written");
        let port = ReservedPort::on("127.0.0.1");
        let address = port.endpoint();
        let log = std::fs::File::create(dir.path().join("log")).expect("the log is written");
        let program = binaries::installed("prometheus").expect("Prometheus is installed");
        let process = Command::new(program)
            .arg(format!("--config.file={}", file.display()))
            .arg(format!(
                "--storage.tsdb.path={}",
                dir.path().join("data").display()
            ))
            .arg(format!("--web.listen-address={address}"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("Prometheus starts");
        wait::until("Prometheus is ready", START_LIMIT, || {
            let answer = http::get(&address, "/-/ready").ok()?;
            (answer.status == 200).then_some(())
        });
        Self {
            process,
            address,
            _dir: dir,
        }
    }

    /// The current values of an expression, without NaN.
    pub fn ask(&self, expression: &str) -> Vec<f64> {
        let found = self.get(&format!("/api/v1/query?query={}", encoded(expression)));
        let result = found["data"]["result"].as_array();
        let result = result.unwrap_or_else(|| panic!("{expression}: {found}"));
        let values = result
            .iter()
            .filter_map(|series| series["value"][1].as_str());
        let values = values.filter_map(|value| value.parse::<f64>().ok());
        values.filter(|value| !value.is_nan()).collect()
    }

    /// The expressions of all rules, with their health.
    pub fn rules(&self) -> Vec<(String, String)> {
        let found = self.get("/api/v1/rules");
        let groups = found["data"]["groups"].as_array().cloned();
        let groups = groups.unwrap_or_default();
        let rules = groups.iter().filter_map(|group| group["rules"].as_array());
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let rules = rules.flatten();
        rules
            .map(|rule| (text(&rule["query"]), text(&rule["health"])))
            .collect()
    }

    fn get(&self, path: &str) -> Value {
        let answer = http::get(&self.address, path).expect("Prometheus answers");
        serde_json::from_str(&answer.body).expect("it answers with JSON")
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn encoded(text: &str) -> String {
    text.bytes().fold(String::new(), |mut encoded, byte| {
        let _ = write!(encoded, "%{byte:02X}");
        encoded
    })
}
