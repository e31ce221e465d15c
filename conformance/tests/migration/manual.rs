//! Follows `docs/start/from-etcd.md` on three addresses, with mutual TLS and a user who has only a
//! certificate. The commands are the page's, with the test's addresses and directories.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use sternpost_conformance::cluster::member::{CLIENT_PORT, PEER_PORT};
use sternpost_conformance::cluster::{Addresses, Cluster, Plan, START_LIMIT};
use sternpost_conformance::command::{ToolOutput, run};
use sternpost_conformance::environment::security::{ROOT, Security};
use sternpost_conformance::process::Process;
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::{authority::Subject, pki::Pki};
use sternpost_conformance::{binaries, wait};

/// The number of addresses that the page uses in each network.
const HOSTS: usize = 4;

/// The operator's shell.
struct Shell {
    /// The working directory, with the certificates and the programs.
    files: Arc<Pki>,
    /// These stand for 10.0.0.x and 10.0.1.x.
    networks: [Addresses; 2],
    security: Security,
}

impl Shell {
    /// Also starts three etcd members with a key.
    fn with_etcd() -> (Self, Cluster) {
        let files = Arc::new(Pki::new());
        let networks = [Addresses::loopback(), Addresses::loopback()];
        let hosts = networks
            .iter()
            .flat_map(|it| (0..HOSTS).map(|nth| it.host(nth)));
        let security = Security::by(&files, files.mutual(hosts), files.client(ROOT));
        files.issue(ROOT, &Subject::client(ROOT));
        for (name, program) in [
            ("sternpost", binaries::sternpost()),
            ("etcdctl", binaries::etcdctl()),
            ("etcdutl", binaries::etcdutl()),
        ] {
            symlink(program, files.path(name)).expect("the name is new");
        }
        let shell = Self {
            files,
            networks,
            security,
        };
        let cluster = shell.plan(Kind::Etcd, 3, 0).start();
        shell.run(
            "etcdctl put key old; etcdctl user add root --no-password
            etcdctl user grant-role root root; etcdctl auth enable",
        );
        (shell, cluster)
    }

    fn plan(&self, kind: Kind, size: usize, network: usize) -> Plan {
        let plan = Plan::new(kind, size).without_fsync();
        plan.on(&self.networks[network]).secured(&self.security)
    }

    fn script(&self, commands: &str) -> String {
        let mut script = block("export ETCDCTL_ENDPOINTS") + commands;
        for (number, network) in self.networks.iter().enumerate() {
            for nth in 0..HOSTS {
                for (usual, port) in [(2379, CLIENT_PORT), (2380, PEER_PORT)] {
                    let written = format!("//10.0.{number}.{}:{usual}", nth + 1);
                    script = script.replace(&written, &format!("//{}:{port}", network.host(nth)));
                }
            }
        }
        assert!(
            !script.contains("10.0.0.") && !script.contains("10.0.1."),
            "the test lacks an address in {script}"
        );
        assert!(
            !script.contains("/var/lib"),
            "the test lacks a path in {script}"
        );
        let dir = self.files.path("");
        format!("set -e; cd '{}'; PATH=$PWD:$PATH\n{script}", dir.display())
    }

    fn attempt(&self, commands: &str) -> ToolOutput {
        run(Path::new("bash"), &["-c", &self.script(commands)])
    }

    fn run(&self, commands: &str) -> String {
        let output = self.attempt(commands);
        assert_eq!(output.code, 0, "{commands}: {}", output.errors);
        output.answer
    }

    /// Repeats a change of the membership for the reasons that the page names.
    fn change(&self, commands: &str) -> String {
        wait::until(commands, START_LIMIT, || {
            let output = self.attempt(commands);
            let reasons = ["unhealthy cluster", "in sync with leader"];
            let is_early = reasons.iter().any(|it| output.errors.contains(it));
            assert!(output.code == 0 || is_early, "{commands}: {output:?}");
            (output.code == 0).then_some(output.answer)
        })
    }

    /// Runs `member add`, and starts the member with the list that it prints.
    fn add(&self, cluster: &mut Cluster, nth: usize, commands: &str) {
        let printed = self.change(commands);
        let list = printed
            .lines()
            .find_map(|it| it.strip_prefix("ETCD_INITIAL_CLUSTER="));
        let list = list.expect("etcdctl prints the members").trim_matches('"');
        cluster.join_by(nth, list.to_owned());
        cluster.spawn(nth);
        let listed = format!(
            "ETCDCTL_ENDPOINTS={} etcdctl member list",
            cluster.urls(0).1
        );
        wait::until("the member has started", START_LIMIT, || {
            (!self.run(&listed).contains("unstarted")).then_some(())
        });
    }

    /// Follows "From a snapshot", to a cluster of this kind on the same addresses.
    fn move_by_snapshot(&self, old: Cluster, kind: Kind, tool: &str) -> Cluster {
        let before = self.run(&block("etcdctl snapshot save"));
        drop(old);
        let mut new = self.plan(kind, 3, 0).prepare();
        for nth in 0..3 {
            let restore = on_data_of(&new, nth, &block("sternpost snapshot restore"))
                .replace("sternpost snapshot", &format!("{tool} snapshot"))
                .replace("--name m1", &format!("--name m{}", nth + 1))
                .replace(
                    "urls https://10.0.0.1",
                    &format!("urls https://10.0.0.{}", nth + 1),
                );
            self.run(&restore);
        }
        start_all(&mut new, kind);
        let after = self.run("etcdctl endpoint hashkv");
        assert!(before.ends_with(&after), "{before}, but then {after}");
        new
    }

    fn value(&self) -> String {
        self.run("etcdctl get key --print-value-only")
            .trim()
            .to_owned()
    }
}

/// The first `sh` block of the page that contains `words`.
fn block(words: &str) -> String {
    let page = binaries::root().join("docs/start/from-etcd.md");
    let page = fs::read_to_string(page).expect("the page exists");
    let blocks = page.split("```sh\n").skip(1);
    let mut blocks = blocks.filter_map(|rest| rest.split("```").next());
    let found = blocks.find(|it| it.contains(words));
    found
        .unwrap_or_else(|| panic!("the page lacks {words}"))
        .to_owned()
}

fn on_data_of(cluster: &Cluster, nth: usize, commands: &str) -> String {
    let dir = cluster.member(nth).data_dir().display().to_string();
    commands
        .replace("/var/lib/sternpost", &dir)
        .replace("/var/lib/etcd", &dir)
}

fn stop_all(cluster: &mut Cluster) {
    for nth in cluster.running() {
        cluster.stop(nth);
    }
}

fn start_all(cluster: &mut Cluster, kind: Kind) {
    cluster.switch_to(kind);
    (0..3).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn one_member_at_a_time_and_back() {
    let (shell, mut cluster) = Shell::with_etcd();
    cluster.switch_in_place(1);
    shell.run("etcdctl endpoint health --cluster");
    cluster.make_leader(0).await;
    let new = cluster.join().await;
    cluster.run_as(new, Kind::Sternpost);
    shell.add(&mut cluster, new, &block("member add m4"));
    let promote = block("member promote");
    let forwarded = shell.attempt(&promote.replace("$LEADER", "https://10.0.0.2:2379"));
    assert!(
        forwarded.errors.contains("send the request to the leader"),
        "{forwarded:?}"
    );
    shell.change(&promote);
    // A member that removes itself may stop before it responds.
    let remove = |name: &str| {
        let commands = block("member remove").replace("m1", name);
        shell.change(&format!(
            "ETCDCTL_ENDPOINTS=https://10.0.0.1:2379\n{commands}"
        ));
    };
    remove("m3");
    cluster.kill(2);
    shell.run("etcdctl put key new");
    for (nth, leader) in [(1, new), (new, 0)] {
        cluster.make_leader(leader).await;
        let (name, host) = (format!("m{}", nth + 1), format!("10.0.0.{}", nth + 1));
        remove(&name);
        cluster.wait_end(nth);
        cluster.empty(nth);
        cluster.run_as(nth, Kind::Etcd);
        let add = block("member add m4").replace("m4", &name);
        shell.add(&mut cluster, nth, &add.replace("10.0.0.4", &host));
        shell.change(&promote.replace("m4", &name));
    }
    assert_eq!(shell.value(), "new");
    cluster.wait_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn on_the_same_directories_and_back() {
    let (shell, mut cluster) = Shell::with_etcd();
    for kind in [Kind::Sternpost, Kind::Etcd, Kind::Sternpost] {
        stop_all(&mut cluster);
        start_all(&mut cluster, kind);
        assert_eq!(shell.value(), "old");
    }
    shell.run("etcdctl put key new");
    cluster.wait_equal().await;
    stop_all(&mut cluster);
    for nth in 0..3 {
        shell.run(&on_data_of(&cluster, nth, &block("unlock-etcd")));
    }
    start_all(&mut cluster, Kind::Etcd);
    assert_eq!(shell.value(), "old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn from_a_snapshot_and_back() {
    let (shell, etcd) = Shell::with_etcd();
    let ours = shell.move_by_snapshot(etcd, Kind::Sternpost, "sternpost");
    shell.run("etcdctl put key new");
    ours.wait_equal().await;
    let _etcd = shell.move_by_snapshot(ours, Kind::Etcd, "etcdutl");
    assert_eq!(shell.value(), "new");
    shell.run(&block("snapshot convert"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_migration_grows_to_three_members() {
    let (shell, etcd) = Shell::with_etcd();
    let mut ours = shell.plan(Kind::Sternpost, 1, 1).prepare();
    let migrate = on_data_of(&ours, 0, &block("sternpost migrate"));
    let words = ["-c".to_owned(), shell.script(&format!("exec {migrate}"))];
    let mut copy = Process::start(Path::new("bash"), &words, &[], &shell.files.path("log"));
    wait::until("the copy is ready", START_LIMIT, || {
        assert!(!copy.has_ended(), "{}", copy.tail());
        copy.tail().contains("ready to switch").then_some(())
    });
    shell.run("etcdctl put key new");
    assert!(copy.stop().success(), "{}", copy.tail());
    let source = etcd.wait_equal().await;
    drop(etcd);
    ours.start(0);
    for (name, host) in [("m2", "10.0.1.2"), ("m3", "10.0.1.3")] {
        let add = block("member add m2").replace("m2", name);
        let nth = ours.join().await;
        shell.add(&mut ours, nth, &add.replace("10.0.1.2", host));
        ours.wait_healthy(nth);
    }
    assert_eq!(ours.wait_equal().await, source);
}
