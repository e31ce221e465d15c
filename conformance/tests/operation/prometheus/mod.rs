//! Checks that the alerts and dashboards of etcd and of Sternpost find data. A real Prometheus
//! scrapes three members, first under load and then while members fail.
//!
//! `promtool` checks that each alert fires. Without Prometheus these tests are skipped.

mod expressions;
mod server;

use expressions::with_bool_comparisons;
use serde_json::Value;
use server::Prometheus;
use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use sternpost_conformance::binaries::root;
use sternpost_conformance::chart::{Manifests, helm};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::{Kind, Target};
use sternpost_conformance::{binaries, http, snapshots, wait};
use sternpost_proto::etcdserverpb as pb;

/// How long to wait for a query to return the expected data; long enough for a busy machine. A
/// `rate()` has no data until Prometheus has scraped twice.
const TIMEOUT: Duration = Duration::from_secs(90);
const ALARMS: &str = "etcd_debugging_server_alarms";
/// Parts of the names of metrics that exist only with a feature, or after their first event.
const ABSENT: [&str; 6] = [
    ALARMS,
    "_tls_",
    "_learner_lag_",
    "_mixed_",
    "_prefix_quota_",
    "_snapshot_send_failures",
];
/// Deployment files to test.
const RULES: &str = "deploy/alerts.yml";
const RULE_TESTS: &str = "deploy/alerts.test.yml";
const RUNBOOK: &str = "docs/operating/runbook.md";
const DASHBOARD: &str = "deploy/grafana/cluster.json";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alert_and_dashboard_queries_return_data() {
    if !is_installed() {
        return;
    }
    let mut cluster = Plan::new(Kind::Sternpost, 3)
        .flag("--metrics=extensive")
        .without_fsync()
        .start();
    cluster.wait_leader().await;
    let endpoints: Vec<&str> = (0..3).map(|nth| cluster.endpoint(nth)).collect();
    let prometheus = Prometheus::start(&endpoints, &root().join(RULES));
    let load = Load::start(&cluster);
    everything_has_data(&prometheus);
    load.stop().await;
    an_alarm_is_seen(&cluster, &prometheus).await;
    // Kill one member and then a second, so that the cluster loses its quorum and its leader.
    cluster.kill(0);
    let missed = "sum without (instance) (rate(etcd_network_peer_sent_failures_total[2m])) > 0.01";
    wait::until("the others report failed messages", TIMEOUT, || {
        (prometheus.ask(missed).len() == 1).then_some(())
    });
    for name in ["MemberUnreachable", "NoMemberToSpare"] {
        let pending = format!("ALERTS{{alertname=\"{name}\"}}");
        wait::until(name, TIMEOUT, || {
            (prometheus.ask(&pending).len() == 1).then_some(())
        });
    }
    cluster.kill(1);
    wait::until("the last one has no leader", TIMEOUT, || {
        (prometheus.ask("etcd_server_has_leader == 0").len() == 1).then_some(())
    });
}

#[test]
fn each_alert_is_quiet_while_healthy_and_fires_after_its_fault() {
    let cases: Value = serde_yaml_ng::from_str(&read(RULE_TESTS)).unwrap();
    let mut fired = String::new();
    for case in cases["tests"].as_array().unwrap() {
        let [healthy, faulty] = [0, 1].map(|nth| &case["promql_expr_test"][nth]["exp_samples"]);
        assert_eq!(healthy.as_array(), Some(&Vec::new()), "{}", case["name"]);
        fired += &faulty.to_string();
    }
    for (name, _) in alerts() {
        assert!(fired.contains(&format!("\"{name}\\")), "{name} has no case");
    }
    let Some(promtool) = binaries::installed("promtool") else {
        assert!(!is_installed(), "promtool comes with Prometheus");
        return;
    };
    let file = root().join(RULE_TESTS).display().to_string();
    let output = snapshots::run(&promtool, &["test", "rules", &file]);
    assert_eq!(output.code, 0, "{}{}", output.answer, output.errors);
}

#[test]
fn each_alert_links_to_its_section_of_the_runbook() {
    let mut names = BTreeSet::new();
    for (name, rule) in alerts() {
        let link = format!("{RUNBOOK}#{}", name.to_lowercase());
        assert_eq!(rule["annotations"]["runbook_url"], link);
        names.insert(name);
    }
    let runbook = read(RUNBOOK);
    let sections = runbook.lines().filter_map(|it| it.strip_prefix("### "));
    assert_eq!(names, sections.map(str::to_owned).collect());
}

#[test]
fn the_chart_has_the_same_alerts_with_its_job_and_runbook() {
    let Some(_) = helm() else { return };
    let manifests = Manifests::render(&[
        "--set=metrics.prometheusRule.enabled=true",
        "--set=metrics.prometheusRule.runbookUrl=https://example.org/runbook",
    ]);
    let expected = read(RULES)
        .replace("job=\"etcd\"", "job=\"default/my-etcd\"")
        .replace(RUNBOOK, "https://example.org/runbook");
    let expected: Value = serde_yaml_ng::from_str(&expected).unwrap();
    assert_eq!(manifests.unwrap().one("PrometheusRule")["spec"], expected);
}

/// All rules, with their names.
fn alerts() -> Vec<(String, Value)> {
    let file: Value = serde_yaml_ng::from_str(&read(RULES)).expect("the rules are YAML");
    let groups = file["groups"].as_array().expect("there are groups");
    let rules = groups.iter().filter_map(|group| group["rules"].as_array());
    let name = |rule: &Value| rule["alert"].as_str().expect("it has a name").to_owned();
    rules.flatten().map(|it| (name(it), it.clone())).collect()
}

fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Whether Prometheus is installed. Prints a message if not.
fn is_installed() -> bool {
    let is_installed = binaries::installed("prometheus").is_some();
    if !is_installed {
        sternpost_conformance::skip("Prometheus is missing: run `make reference`");
    }
    is_installed
}

fn everything_has_data(prometheus: &Prometheus) {
    let own = read(DASHBOARD);
    let rules = prometheus.rules();
    assert!(rules.len() >= 10, "{rules:?}");
    let mut open: BTreeSet<(String, String)> = BTreeSet::new();
    open.extend(expressions::own_panels(&own));
    let rules = rules.into_iter().map(|(rule, _)| ("rule".to_owned(), rule));
    open.extend(rules.filter(|(_, rule)| !ABSENT.iter().any(|name| rule.contains(name))));
    let official = expressions::official();
    open.extend(
        official
            .into_iter()
            .map(|query| ("official".to_owned(), query)),
    );
    println!("{} expressions", open.len());
    let begun = std::time::Instant::now();
    while begun.elapsed() < TIMEOUT && !open.is_empty() {
        open.retain(|(_, query)| prometheus.ask(&with_bool_comparisons(query)).is_empty());
        std::thread::park_timeout(Duration::from_millis(500));
    }
    assert!(open.is_empty(), "without data: {open:#?}");
    for (rule, health) in prometheus.rules() {
        assert_eq!(health, "ok", "{rule}");
    }
}

async fn an_alarm_is_seen(cluster: &Cluster, prometheus: &Prometheus) {
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: 7,
        alarm: pb::AlarmType::Nospace as i32,
    };
    let raised = cluster.client(0).maintenance.alarm(alarm).await;
    raised.expect("alarms can be raised");
    wait::until("all members show the alarm", TIMEOUT, || {
        (prometheus.ask(&format!("{ALARMS} > 0")).len() == 3).then_some(())
    });
}

/// A load that sends each member every kind of request that a dashboard shows.
struct Load {
    stopping: Arc<AtomicBool>,
    clients: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    fn start(cluster: &Cluster) -> Self {
        let stopping = Arc::new(AtomicBool::new(false));
        let run = |nth: usize| {
            let (client, stopping) = (cluster.client(nth), stopping.clone());
            tokio::spawn(run_client(client, nth, stopping))
        };
        let clients = (0..cluster.size()).map(run).collect();
        Self { stopping, clients }
    }

    async fn stop(self) {
        self.stopping.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.expect("a client never panics");
        }
    }
}

async fn run_client(mut client: Client, nth: usize, stopping: Arc<AtomicBool>) {
    let key = format!("key-{nth}");
    let create = pb::WatchCreateRequest {
        key: key.clone().into(),
        ..Default::default()
    };
    let create = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    let (ask, asked) = tokio::sync::mpsc::channel(1);
    ask.send(create).await.expect("the channel has capacity");
    let asked = tokio_stream::wrappers::ReceiverStream::new(asked);
    let changes = client.watch.watch(asked).await.expect("a watch");
    let _changes = changes.into_inner();
    while !stopping.load(Ordering::Relaxed) {
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: vec![1; 100].into(),
            ..Default::default()
        };
        client.kv.put(put).await.expect("a put");
        let range = pb::RangeRequest {
            key: key.clone().into(),
            ..Default::default()
        };
        client.kv.range(range).await.expect("a range");
        let grant = pb::LeaseGrantRequest { ttl: 100, id: 0 };
        let lease = client.lease.lease_grant(grant).await.expect("a lease");
        let revoke = pb::LeaseRevokeRequest {
            id: lease.into_inner().id,
        };
        client.lease.lease_revoke(revoke).await.expect("its end");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Every problem that `promtool` reports for our metrics must also be reported for etcd's. Those
/// problems are tolerated, because Sternpost can't change etcd's metric names.
#[test]
fn promtool_finds_no_problems_beyond_etcds() {
    let Some(promtool) = binaries::installed("promtool") else {
        assert!(!is_installed(), "promtool comes with Prometheus");
        return;
    };
    let findings = |kind| {
        let target = Target::fresh(kind);
        let page = http::get(target.endpoint(), "/metrics").expect("a page of metrics");
        let mut lint = Command::new(&promtool)
            .args(["check", "metrics"])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("promtool starts");
        let mut input = lint.stdin.take().expect("it reads");
        input.write_all(page.body.as_bytes()).expect("it reads all");
        drop(input);
        let output = lint.wait_with_output().expect("it ends");
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        text.lines().map(str::to_owned).collect::<BTreeSet<_>>()
    };
    let (theirs, ours) = (findings(Kind::Etcd), findings(Kind::Sternpost));
    let own: Vec<&String> = ours.difference(&theirs).collect();
    assert!(own.is_empty(), "{own:#?}");
}
