//! Sternpost replaces etcd 3.5, one member at a time, under a running Patroni that logs in with a
//! password. PostgreSQL must accept every write. Patroni also goes on after a restore and after
//! a promotion.

use crate::breaks::{BREAKS, Site};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::command::{ToolOutput, run};
use sternpost_conformance::port::ReservedPort;
use sternpost_conformance::process::Process;
use sternpost_conformance::target::Kind;
use sternpost_conformance::{binaries, wait};
use tempfile::TempDir;

/// Patroni's default TTL of its leader key.
const TTL: Duration = Duration::from_secs(30);
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const USERS: &str = "user add root:secret; user grant-role root root; role add patroni; \
    role grant-permission patroni readwrite /service/ --prefix; user add patroni:secret; \
    user grant-role patroni patroni; auth enable";

/// Patroni with its PostgreSQL.
struct Patroni {
    process: Process,
    port: ReservedPort,
    _api_port: ReservedPort,
    _dir: TempDir,
}

impl Patroni {
    /// Starts Patroni with these settings for etcd, and waits until it leads.
    fn start(store: &serde_json::Value) -> Self {
        let python = binaries::conformance_dir().join("clients/python");
        let installed = run(&python.join("install"), &[]);
        assert_eq!(installed.code, 0, "{}", installed.errors);
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let [port, api_port] = ["127.0.0.1"; 2].map(ReservedPort::on);
        let config = json!({
            "scope": "switch",
            "name": "one",
            "restapi": {"listen": api_port.endpoint()},
            "etcd3": store,
            "bootstrap": {"dcs": {"ttl": TTL.as_secs(), "loop_wait": 2}, "initdb": ["no-sync"]},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": port.endpoint(),
                "connect_address": port.endpoint(),
                "bin_dir": postgres_programs(),
                "data_dir": dir.path().join("data"),
                "pgpass": dir.path().join("pgpass"),
                "parameters": {"unix_socket_directories": dir.path(), "fsync": "off"},
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
            },
        });
        let file = dir.path().join("patroni.yml");
        std::fs::write(&file, config.to_string()).expect("the directory is ours");
        // PostgreSQL refuses to run as root. The PID namespace ends it together with Patroni.
        let isolation = "--map-user=nobody --pid --kill-child --mount-proc";
        let mut words: Vec<String> = isolation.split(' ').map(str::to_owned).collect();
        words
            .extend([python.join("bin/venv/bin/patroni"), file].map(|it| it.display().to_string()));
        let process = Process::start(Path::new("unshare"), &words, &[], &dir.path().join("log"));
        wait::until("Patroni leads", 2 * START_LIMIT, || {
            assert!(!process.has_ended(), "{}", process.tail());
            process
                .tail()
                .contains("the leader with the lock")
                .then_some(())
        });
        Self {
            process,
            port,
            _api_port: api_port,
            _dir: dir,
        }
    }

    fn sql(&self, statement: &str) -> ToolOutput {
        let url = format!("postgresql://postgres@{}", self.port.endpoint());
        run(
            &postgres_programs().join("psql"),
            &["-XAt", &url, "-c", statement],
        )
    }
}

fn postgres_programs() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten();
    let mut dirs = versions.flatten().map(|it| it.path().join("bin"));
    let found = dirs.find(|it| it.join("initdb").exists());
    found.expect("PostgreSQL is installed: run scripts/deps.sh clients")
}

fn etcdctl(cluster: &Cluster, line: &str) -> String {
    let mut words = vec!["--endpoints", cluster.endpoint(0)];
    words.extend(line.split(' '));
    let output = run(&binaries::etcdctl(), &words);
    assert_eq!(output.code, 0, "{line}: {}", output.errors);
    output.answer
}

/// The leader key with its revisions and its lease; `Null` if there is none.
fn leader_key(cluster: &Cluster) -> serde_json::Value {
    let found = etcdctl(
        cluster,
        "get /service/switch/leader -w json --user root:secret",
    );
    serde_json::from_str::<serde_json::Value>(&found).expect("it is JSON")["kvs"][0].take()
}

/// Checks for longer than its TTL that the key stays, which takes renewals by Patroni.
fn assert_kept(cluster: &Cluster, key: &serde_json::Value) {
    let begun = Instant::now();
    while begun.elapsed() < TTL + TTL / 5 {
        assert_eq!(leader_key(cluster), *key);
        std::thread::park_timeout(TTL / 10);
    }
}

#[test]
fn postgresql_stays_writable_during_a_switch_from_etcd_3_5() {
    let plan = Plan::new(Kind::Etcd, 3).program(binaries::etcd_of("3.5"));
    let mut cluster = plan
        .flag("--bcrypt-cost=4")
        .flag("--sternpost-mixed-settle-time=5s")
        .start();
    for line in USERS.split("; ") {
        etcdctl(&cluster, line);
    }
    let store = json!({"hosts": cluster.endpoints(), "username": "patroni", "password": "secret"});
    let patroni = Patroni::start(&store);
    let key = leader_key(&cluster);
    assert!(key.is_object());
    assert_eq!(patroni.sql("create table writes ()").code, 0);
    let mut writes = 0;
    std::thread::scope(|scope| {
        let (done, is_done) = std::sync::mpsc::sync_channel::<()>(0);
        let (patroni, writes) = (&patroni, &mut writes);
        scope.spawn(move || {
            while is_done.recv_timeout(WRITE_INTERVAL)
                == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
            {
                let output = patroni.sql("insert into writes default values");
                assert_eq!(
                    output.code,
                    0,
                    "{}{}",
                    output.errors,
                    patroni.process.tail()
                );
                *writes += 1;
            }
        });
        for nth in 0..3 {
            cluster.switch_in_place(nth);
            if nth == 2 {
                cluster.wait_native();
            }
            assert_kept(&cluster, &key);
        }
        drop(done);
    });
    let stored = patroni.sql("select count(*) from writes").answer;
    assert_eq!(stored.trim(), writes.to_string());
    println!("PostgreSQL has accepted all {writes} writes");
}

/// Patroni learns its settings from a cache that a watch feeds, and refuses a term that has fallen.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patroni_follows_its_settings_after_a_restore_and_a_promotion() {
    let mut site = Site::start().await;
    let host = site.url.trim_start_matches("http://");
    let patroni = Patroni::start(&json!({"hosts": host, "use_proxies": true}));
    let wait_for = |statement: &str, answer: &str| {
        wait::until(&format!("{statement}: {answer}"), 2 * START_LIMIT, || {
            assert!(!patroni.process.has_ended(), "{}", patroni.process.tail());
            std::thread::park_timeout(WRITE_INTERVAL);
            (patroni.sql(statement).answer.trim() == answer).then_some(())
        });
    };
    let set = |site: &Site, memory: &str| {
        let postgresql = json!({"parameters": {"work_mem": memory}});
        let config = json!({"ttl": TTL.as_secs(), "loop_wait": 2, "postgresql": postgresql});
        site.etcdctl(&["put", "/service/switch/config", &config.to_string()]);
        wait_for("show work_mem", memory);
    };
    for kind in BREAKS {
        set(&site, "5MB");
        site.lose(kind, |site| set(site, "6MB")).await;
        wait_for("show work_mem", "5MB");
        set(&site, "7MB");
        wait_for("create temporary table writes ()", "CREATE TABLE");
    }
}
