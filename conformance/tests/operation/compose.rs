//! Checks that `docker-compose.yml` is consistent with the files that it mounts. Also starts the
//! members that it defines, as `make cluster` does.

use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};
use sternpost_conformance::binaries::root;
use sternpost_conformance::cluster::Addresses;
use sternpost_conformance::compose::{self, Service};
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::process::Process;
use sternpost_conformance::target::Kind;
use sternpost_conformance::{http, metrics};

const READY_LIMIT: Duration = Duration::from_secs(60);

#[test]
fn make_cluster_starts_the_members_of_the_file() {
    let members = members();
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    // The compose file fixes the ports, so use a loopback address that is not in use.
    let address = Addresses::loopback().host(0);
    let start = |nth: usize| {
        let flags = compose::local_flags(&members, nth, &address, dir.path());
        let log = dir.path().join(format!("{nth}.log"));
        Process::start(&Kind::Sternpost.program(), &flags, &[], &log)
    };
    let processes: Vec<Process> = (0..members.len()).map(start).collect();
    for process in &processes {
        assert!(process.wait_ready(READY_LIMIT), "{}", process.tail());
    }
    let endpoint = |member: &Service| format!("{address}:{}", member.port);
    for member in &members {
        let words = ["put", &member.name, "here"].map(str::to_owned);
        let output = etcdctl(&endpoint(member), &words, "", None);
        assert_eq!(output.end, "0", "{output}");
    }
    let words = ["member", "list"].map(str::to_owned);
    let list = etcdctl(&endpoint(&members[0]), &words, "", None).stdout;
    assert_eq!(list.lines().count(), members.len(), "{list}");
    for member in &members {
        let words = ["get", "", "--prefix", "--keys-only"].map(str::to_owned);
        let keys = etcdctl(&endpoint(member), &words, "", None).stdout;
        let there = members.iter().all(|member| keys.contains(&member.name));
        assert!(there, "{}: {keys}", member.name);
    }
    assert_dashboard_metrics_exist(&endpoint(&members[0]));
}

/// A member exposes every metric that the dashboard uses. Some metrics appear only after the first
/// event that they record.
fn assert_dashboard_metrics_exist(endpoint: &str) {
    let mut missing = named_metrics();
    missing.remove("up");
    let deadline = Instant::now() + READY_LIMIT;
    while !missing.is_empty() {
        assert!(Instant::now() < deadline, "no member has {missing:?}");
        std::thread::park_timeout(Duration::from_millis(200));
        let page = http::get(endpoint, "/metrics").expect("a member has metrics");
        for name in metrics::families(&page.body).into_keys() {
            missing.remove(&name);
        }
    }
}

#[test]
fn three_members_name_each_other() {
    let members = members();
    assert_eq!(members.len(), 3);
    let own = |member: &Service| format!("{0}=http://{0}:2380", member.name);
    let all: Vec<String> = members.iter().map(own).collect();
    let initial = format!("--initial-cluster={}", all.join(","));
    for member in &members {
        assert!(member.flags.contains(&initial), "{member:?}");
        assert!(member.flags.contains(&format!("--name={}", member.name)));
    }
    let scraped = read("deploy/prometheus.yml");
    for member in &members {
        assert!(scraped.contains(&format!("{}:2379", member.name)));
    }
}

/// Concurrent builds under one tag conflict with each other.
#[test]
fn one_service_builds_the_image() {
    let mut file: serde_yaml_ng::Value =
        serde_yaml_ng::from_str(&read("docker-compose.yml")).unwrap();
    file.apply_merge().unwrap();
    let services = file["services"].as_mapping().unwrap().values();
    assert_eq!(services.filter_map(|it| it.get("build")).count(), 1);
}

/// `down` detaches anonymous volumes, and the next `up` creates empty ones.
#[test]
fn every_service_has_a_named_volume() {
    for path in ["docker-compose.yml", "deploy/compose-scale.yml"] {
        let file: Value = serde_yaml_ng::from_str(&read(path)).unwrap();
        for (name, service) in file["services"].as_object().unwrap() {
            let mut mounts = service["volumes"].as_array().unwrap().iter();
            let own = format!("{name}:/");
            let is_mounted = mounts.any(|mount| mount.as_str().unwrap().starts_with(&own));
            assert!(
                is_mounted && file["volumes"].get(name).is_some(),
                "{path}: {name}"
            );
        }
    }
}

/// The members have no authentication.
#[test]
fn ports_are_published_only_on_loopback() {
    let file: Value = serde_yaml_ng::from_str(&read("docker-compose.yml")).unwrap();
    for service in file["services"].as_object().unwrap().values() {
        for port in service["ports"].as_array().unwrap() {
            assert!(port.as_str().unwrap().starts_with("127.0.0.1:"), "{port}");
        }
    }
}

/// Kubernetes writes only with Txn, and can list with RangeStream.
#[test]
fn the_dashboard_counts_transactions_and_streamed_ranges() {
    let dashboard = read("deploy/grafana/cluster.json");
    for selector in dashboard.split("grpc_method=").skip(1) {
        let methods: Vec<_> = selector
            .split('"')
            .nth(1)
            .unwrap()
            .split(['|', '\\'])
            .collect();
        for (one, other) in [("Put", "Txn"), ("Range", "RangeStream")] {
            assert!(
                !methods.contains(&one) || methods.contains(&other),
                "{methods:?}"
            );
        }
    }
}

#[test]
fn mounted_files_exist() {
    let compose = read("docker-compose.yml");
    let mounted = compose.lines().filter_map(|line| {
        let from = line.trim().strip_prefix("- ./")?;
        from.split(':').next()
    });
    let mounted: Vec<&str> = mounted.collect();
    assert!(mounted.len() >= 4, "{mounted:?}");
    for file in mounted {
        assert!(root().join(file).is_file(), "{file} is mounted and missing");
    }
}

/// Metric names in the expressions of all panels, without the suffix `_bucket`.
fn named_metrics() -> BTreeSet<String> {
    let dashboard: Value =
        serde_json::from_str(&read("deploy/grafana/cluster.json")).expect("the dashboard is JSON");
    let panels = dashboard["panels"].as_array().expect("it has panels");
    let targets = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array());
    let expressions = targets
        .flatten()
        .filter_map(|target| target["expr"].as_str());
    let mut names = BTreeSet::new();
    for expression in expressions {
        // In these expressions, every metric name is followed by a label selector in braces.
        for (at, _) in expression.match_indices('{') {
            let before = &expression[..at];
            let begin = before.rfind(|c: char| !c.is_alphanumeric() && c != '_');
            let name = &before[begin.map_or(0, |begin| begin + 1)..];
            names.insert(name.trim_end_matches("_bucket").to_owned());
        }
    }
    assert!(names.len() > 20, "{names:?}");
    names
}

fn members() -> Vec<Service> {
    compose::members(&read("docker-compose.yml")).expect("it describes a cluster")
}

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}
