//! Collects the expressions that alerts and dashboards use. They come from Sternpost's alerts and
//! dashboard, and from the official ones in etcd's sources.

use super::server::JOB;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use sternpost_conformance::binaries;

/// Files of etcd's monitoring mixin (its alerts and dashboards in Jsonnet), with the minimum number
/// of expressions in each file.
const OFFICIAL: [(&str, usize); 3] = [
    ("alerts/alerts.libsonnet", 14),
    ("dashboards/targets.libsonnet", 16),
    ("dashboards/etcd-grafana7x.libsonnet", 18),
];

/// All expressions of etcd's own alerts and dashboards.
pub fn official() -> Vec<String> {
    let dir = official_dir();
    let files = OFFICIAL.iter().map(|(file, least)| {
        let path = dir.join(file);
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        let found = templates(&text);
        assert!(found.len() >= *least, "{file}: {found:?}");
        found
    });
    let mut all: Vec<String> = files.flatten().map(|template| filled(&template)).collect();
    all.sort();
    all.dedup();
    all
}

/// The directory of the mixin in Go's module cache, where `make reference` puts it.
fn official_dir() -> PathBuf {
    let output = Command::new("go")
        .args(["list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/v3"])
        .current_dir(binaries::conformance_dir().join("reference"))
        .output()
        .expect("Go is installed: see `make deps`");
    let dir = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    assert!(!dir.is_empty(), "run `make reference`: {output:?}");
    Path::new(&dir).join("contrib/mixin")
}

/// Finds the expressions in a Jsonnet file. An expression is either a block between `|||`
/// delimiters, or a string that contains a placeholder for a selector.
fn templates(text: &str) -> Vec<String> {
    let blocks = text.split("expr: |||").skip(1);
    let blocks = blocks.filter_map(|rest| rest.split("|||").next());
    let blocks = blocks.map(|block| block.split_whitespace().collect::<Vec<_>>().join(" "));
    let quoted = text.lines().filter_map(|line| {
        let (before, _) = line.split_once("' % ")?;
        let (_, expression) = before.split_once('\'')?;
        // Skip legends, and the queries that fill dashboard variables.
        let is_query = !expression.contains("{{") && !expression.starts_with("label_values");
        let is_expression = expression.contains("{%") && is_query;
        is_expression.then(|| expression.to_owned())
    });
    blocks.chain(quoted).collect()
}

fn filled(template: &str) -> String {
    let selector = format!("job=\"{JOB}\"");
    let filled = template
        .replace("%(etcd_selector)s", &selector)
        .replace("%(etcd_instance_labels)s", "instance")
        .replace("%(network_failure_range)s", "120")
        .replace("%(clusterLabel)s", "job")
        .replacen("%s, %s", &format!("{selector}, job"), 1)
        .replace("%s", &selector);
    shorten_ranges(&filled.replace("$cluster", JOB))
}

/// The queries of Sternpost's dashboard, with the titles of their panels.
pub fn own_panels(dashboard: &str) -> Vec<(String, String)> {
    let dashboard: Value = serde_json::from_str(dashboard).expect("the dashboard is JSON");
    let mut all = Vec::new();
    for panel in dashboard["panels"].as_array().expect("it has panels") {
        let title = panel["title"].as_str().unwrap_or_default();
        for target in panel["targets"].as_array().into_iter().flatten() {
            let expression = target["expr"].as_str().expect("a target has a query");
            let expression = expression.replace("$job", JOB);
            all.push((title.to_owned(), shorten_ranges(&expression)));
        }
    }
    all
}

/// Shortens time ranges, because the test cluster runs for only a few seconds.
fn shorten_ranges(expression: &str) -> String {
    // With a scrape interval of one second, Grafana would set `$__rate_interval` to less than the
    // ten seconds used here.
    let expression = expression.replace("$__rate_interval", "10s");
    expression.replace(":1m]", ":1s]")
}

/// Adds `bool` to comparisons, so that they return 0 or 1 instead of no result when they are false.
/// An empty result then means that data is missing.
pub fn with_bool_comparisons(expression: &str) -> String {
    let (mut whole, mut depth) = (String::new(), 0);
    let mut rest = expression.chars().peekable();
    while let Some(letter) = rest.next() {
        whole.push(letter);
        match letter {
            '{' => depth += 1,
            '}' => depth -= 1,
            '=' | '<' | '>' | '!' if depth == 0 => {
                whole.extend(rest.next_if_eq(&'='));
                let after: String = rest.clone().take(5).collect();
                if after != " bool" {
                    whole.push_str(" bool");
                }
            }
            _ => {}
        }
    }
    whole
}

#[test]
fn comparisons_outside_of_selectors_get_a_value() {
    let table = [
        ("a{b!=\"c\"} == 0", "a{b!=\"c\"} == bool 0"),
        ("up == bool 0 > 0", "up == bool 0 > bool 0"),
        ("a >= 4 and b < 1", "a >= bool 4 and b < bool 1"),
    ];
    for (expression, expected) in table {
        assert_eq!(with_bool_comparisons(expression), expected);
    }
}
