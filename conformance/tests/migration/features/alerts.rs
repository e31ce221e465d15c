//! Asks `promtool` which of the shipped alerts would fire if the members' metrics kept their present
//! values for an hour. That is an idle period: all rates are 0.

use serde_json::{Value, json};
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Cluster, START_LIMIT};
use sternpost_conformance::command::run;
use sternpost_conformance::{binaries, metrics, skip};

/// The pause between two evaluations.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits until no alert is due. Conditions that end within the limit would not have fired one.
pub fn wait_quiet(cluster: &Cluster) {
    let Some(promtool) = binaries::installed("promtool") else {
        return skip("the check of the alerts needs promtool: run scripts/prometheus.sh");
    };
    let rules = binaries::root().join("deploy/alerts.yml");
    let text = std::fs::read_to_string(&rules).expect("the file exists");
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    // These two have thousands of series, and only their rates matter.
    let is_large = |it: &str| it.ends_with("_bucket") || it.starts_with("grpc_");
    let names: Vec<&str> = words
        .filter(|it| it.contains('_') && !is_large(it))
        .collect();
    let file = tempfile::NamedTempFile::new().expect("the temporary directory is writable");
    let begun = Instant::now();
    loop {
        let series: Vec<Value> = (0..3)
            .flat_map(|nth| series(cluster, nth, &names))
            .collect();
        let none = json!({"expr": "ALERTS", "eval_time": "1h", "exp_samples": []});
        let test = json!({"interval": "5m", "input_series": series, "promql_expr_test": [none]});
        let all = json!({"rule_files": [rules], "evaluation_interval": "30m", "tests": [test]});
        std::fs::write(&file, all.to_string()).expect("the file is ours");
        let output = run(
            &promtool,
            &["test", "rules", &file.path().display().to_string()],
        );
        if output.code == 0 {
            return;
        }
        assert!(
            begun.elapsed() < START_LIMIT,
            "{}{}",
            output.answer,
            output.errors
        );
        std::thread::park_timeout(PAUSE);
    }
}

fn series(cluster: &Cluster, nth: usize, names: &[&str]) -> Vec<Value> {
    let page = cluster.credentials().get(cluster.endpoint(nth), "/metrics");
    let mut samples = metrics::samples(&page.expect("the member answers").body, names);
    samples.insert("up".to_owned(), 1.0);
    let now = chrono::Utc::now().timestamp() as f64;
    let series = samples.into_iter().map(|(series, mut value)| {
        let (name, labels) = series.split_once('{').unwrap_or((&series, "}"));
        // promtool's clock starts at 0. The rules for backups take a time of 0 as "never".
        if name.ends_with("_timestamp_seconds") && !name.contains("_backup_") {
            value -= now;
        }
        json!({
            "series": format!("{name}{{job=\"etcd\",instance=\"{nth}\",{labels}"),
            "values": format!("{value}x12"),
        })
    });
    series.collect()
}
