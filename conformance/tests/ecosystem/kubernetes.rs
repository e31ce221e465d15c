//! Runs the real Kubernetes API server on etcd and on Sternpost. The tests compare the results that
//! Kubernetes users see, and measure the CPU time of the store. `scripts/kubernetes.sh` builds the
//! API server.

use std::process::Command;
use std::time::Duration;
use sternpost_conformance::collector::Collector;
use sternpost_conformance::kubernetes::api_server::ApiServer;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::work::content::{self, Content};
use sternpost_conformance::{binaries, metrics, snapshots, usage, wait};

#[test]
fn users_of_kubernetes_see_no_difference() {
    // With its watch cache the API server reads little from the store. Without it, the store serves
    // every list and watch.
    for cache in ["--watch-cache=true", "--watch-cache=false"] {
        for kind in [Kind::Etcd, Kind::Sternpost] {
            let store = Target::fresh(kind);
            let url = store.credentials().url(store.endpoint());
            let server = ApiServer::start(&[format!("--etcd-servers={url}"), cache.to_owned()]);
            let before = usage::cpu_secs(store.pid());
            let output = run_workload(&server, 5000);
            let cpu_secs = usage::cpu_secs(store.pid()) - before;
            let writes = output.trim().rsplit(' ').next();
            let writes: f64 = writes
                .and_then(|word| word.parse().ok())
                .expect("the last word is the number of writes");
            println!(
                "{}, {cache}:\n{output}CPU of the store: {:.0} us for each write, {:.0} MiB",
                kind.name(),
                cpu_secs / writes * 1e6,
                usage::rss_mib(store.pid()),
            );
            let metrics = store.get("/metrics").body;
            assert!(
                metrics
                    .lines()
                    .any(|line| line.contains("RangeStream") && !line.ends_with(" 0")),
                "{} received no streaming list request",
                kind.name()
            );
        }
    }
}

#[test]
fn a_full_quota_for_events_leaves_the_rest_working() {
    const EVENTS: &str = "/api/v1/namespaces/default/events";
    let store = Target::fresh(Kind::Sternpost);
    let servers = format!("--etcd-servers=http://{}", store.endpoint());
    let server = ApiServer::start(&[servers, "--etcd-compaction-interval=2s".to_owned()]);
    let limit = [
        "limit",
        "set",
        "--prefix=/registry/events/",
        "--quota-keys=20",
        "--endpoints",
        store.endpoint(),
    ];
    println!("{}", snapshots::answer(Kind::Sternpost, &limit));
    let event = |number: u32| {
        let object = serde_json::json!({"metadata": {"name": format!("e{number}")}, "involvedObject": {"namespace": "default"}});
        server.try_create(EVENTS, &object.to_string())
    };
    let refusal = (0..=20)
        .find_map(|number| event(number).err())
        .expect("the quota fills");
    assert!(
        refusal.contains("quota of 20 keys") && refusal.contains("/registry/events/"),
        "{refusal}"
    );

    server.create(
        "/api/v1/namespaces/default/serviceaccounts",
        r#"{"metadata":{"name":"default"}}"#,
    );
    let pod = r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#;
    server.create("/api/v1/namespaces/default/pods", pod);
    server.create(
        "/apis/coordination.k8s.io/v1/namespaces/default/leases",
        r#"{"metadata":{"name":"l"}}"#,
    );
    let compacted = || {
        let name = "etcd_debugging_mvcc_compact_revision";
        metrics::samples(&store.get("/metrics").body, &[name])[name]
    };
    let before = compacted();
    server.delete("/api/v1/namespaces/default/pods/p");
    wait::until("a compaction", Duration::from_secs(60), || {
        (compacted() > before).then_some(())
    });
    assert!(event(21).is_err());
    server.delete(&format!("{EVENTS}/e0"));
    assert_eq!(event(21), Ok(()));
}

#[test]
fn the_objects_of_a_namespace_are_served_again_after_an_undo() {
    const OBJECTS: &str = "/api/v1/namespaces/default/configmaps";
    let store = Target::fresh(Kind::Sternpost);
    let at = format!("--endpoints={}", store.endpoint());
    let server = ApiServer::start(&[format!("--etcd-servers=http://{}", store.endpoint())]);
    for number in 0..20 {
        server.create(
            OBJECTS,
            &format!(r#"{{"metadata":{{"name":"c{number}"}}}}"#),
        );
    }
    let parsed = |text: &str| serde_json::from_str::<serde_json::Value>(text).expect("it is JSON");
    // The resource version 0 asks the watch cache.
    let cached_ids = || {
        let list = parsed(&server.list(&format!("{OBJECTS}?resourceVersion=0")));
        let items = list["items"].as_array().into_iter().flatten();
        Vec::from_iter(items.map(|it| it["metadata"]["uid"].clone()))
    };
    let wait_for = |count| {
        let ids = || Some(cached_ids()).filter(|it| it.len() == count);
        wait::until("the cache follows", Duration::from_secs(60), ids)
    };
    let before = wait_for(20);
    let prefix = "/registry/configmaps/default/";
    let deleted = snapshots::run(&binaries::etcdctl(), &["del", "--prefix", prefix, &at]);
    assert_eq!(deleted.answer, "20\n");
    wait_for(0);
    let history = snapshots::answer(
        Kind::Sternpost,
        &["history", "--prefix", prefix, "-wjson", &at],
    );
    let revision = parsed(&history)[0]["revision"].to_string();
    println!(
        "{}",
        snapshots::answer(Kind::Sternpost, &["undo", &revision, "--yes", &at])
    );
    assert_eq!(wait_for(20), before);
    server.delete(&format!("{OBJECTS}/c0"));
}

/// The small quota makes the releases up to d6c36144 change the layout of their files.
#[test]
fn the_api_server_goes_on_with_the_store_of_the_previous_release() {
    const OLD_OBJECTS: &str = "/api/v1/namespaces/old/configmaps";
    let data = tempfile::tempdir().expect("the temporary directory is writable");
    let plan = || {
        Plan::new(Kind::Sternpost)
            .data_dir(data.path())
            .flag("--quota-backend-bytes=67108864")
    };
    let api_server =
        |store: &Target| ApiServer::start(&[format!("--etcd-servers=http://{}", store.endpoint())]);
    let objects = |server: &ApiServer| {
        let list = server.list(OLD_OBJECTS);
        serde_json::from_str::<serde_json::Value>(&list).expect("it is JSON")["items"].take()
    };

    let mut store = plan().program(binaries::previous_release()).start();
    let server = api_server(&store);
    server.create("/api/v1/namespaces", r#"{"metadata":{"name":"old"}}"#);
    for number in 0..200 {
        let content = Content {
            kind: content::Kind::Json,
            bytes: 1500 * (1 + number),
            seed: 1,
        };
        let text = String::from_utf8(content.value(number as u64)).expect("JSON is text");
        let object =
            serde_json::json!({"metadata": {"name": format!("c{number}")}, "data": {"text": text}});
        server.create(OLD_OBJECTS, &object.to_string());
    }
    let before = objects(&server);
    assert_eq!(before.as_array().map(Vec::len), Some(200));
    drop(server);
    store.stop();

    let store = plan().start();
    let server = api_server(&store);
    println!("{}", run_workload(&server, 1000));
    assert!(objects(&server) == before, "the old objects have changed");
}

#[test]
fn a_request_to_the_api_server_is_one_trace_with_the_stores_spans() {
    let collector = Collector::start();
    let plan = Plan::new(Kind::Sternpost);
    let store = collector
        .flags(0)
        .iter()
        .fold(plan, |plan, flag| plan.flag(flag))
        .start();
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = serde_json::json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "TracingConfiguration",
            "endpoint": collector.endpoint(),
            "samplingRatePerMillion": 1_000_000,
    });
    std::fs::write(&file, config.to_string()).unwrap();
    let server = ApiServer::start(&[
        format!("--etcd-servers=http://{}", store.endpoint()),
        format!("--tracing-config-file={}", file.path().display()),
    ]);
    server.create("/api/v1/namespaces", r#"{"metadata":{"name":"traced"}}"#);
    server.get("/api/v1/namespaces/traced").unwrap();

    for (method, attribute, stages) in [
        (
            "POST",
            "success_first_key",
            &["queue", "log_sync", "commit", "apply"][..],
        ),
        ("GET", "range_begin", &["read_index", "read"]),
    ] {
        let request = collector.wait_for(attribute, |span| {
            span.attributes
                .get(attribute)
                .is_some_and(|key| key == "/registry/namespaces/traced")
        });
        for stage in stages {
            let mut span = collector.wait_for(stage, |span| {
                span.trace == request.trace && span.name == *stage
            });
            assert_eq!(span.resource["service.name"], "etcd");
            let mut path = span.name.clone();
            while !span.parent.is_empty() {
                span = collector.wait_for("the parent", |parent| {
                    parent.trace == span.trace && parent.id == span.parent
                });
                path = format!("{} > {path}", span.name);
            }
            println!("{path}");
            assert_eq!(span.resource["service.name"], "apiserver");
            assert!(path.contains(&format!("{method} /api/v1/namespaces")));
        }
    }
}

/// Runs a workload that acts as Kubernetes users would, with this number of objects. Returns the
/// workload's output.
fn run_workload(server: &ApiServer, objects: usize) -> String {
    let program = binaries::kube_apiserver().with_file_name("users");
    let output = Command::new(program)
        .arg(format!("--objects={objects}"))
        .envs(server.variables())
        .output()
        .expect("the program starts: see `scripts/kubernetes.sh`");
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    text.into_owned()
}
