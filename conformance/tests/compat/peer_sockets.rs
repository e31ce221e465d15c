//! Tests members that communicate over Unix domain sockets, with and without TLS. They must elect a
//! leader, and the leader must send a snapshot to a member that was down. A killed member must be
//! able to restart, although it has left its socket file behind.

use std::path::PathBuf;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::Addresses;
use sternpost_conformance::cluster::member::CLIENT_PORT;
use sternpost_conformance::modes;
use sternpost_conformance::process::Process;
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;
use tokio::task::JoinSet;

const MEMBERS: usize = 3;
/// How long to wait for a write to succeed or to reach another member; long enough for a very busy
/// machine.
const LIMIT: Duration = Duration::from_secs(60);
/// The total number of writes, and the number of writes that are sent concurrently. The total
/// exceeds what the log retains for a member that is down.
const WRITES: usize = 4000;
const CONCURRENCY: usize = 64;
/// The message that a member logs after it has received a snapshot.
const INSTALLED: &str = "installed snapshot from leader";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_reach_each_other_over_socket_files() {
    exercise_cluster("unix", &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_reach_each_other_over_socket_files_with_tls() {
    let files = Pki::new();
    let mut flags = files.mutual([]);
    flags.retain(|flag| flag.starts_with("--peer"));
    exercise_cluster("unixs", &flags).await;
}

async fn exercise_cluster(scheme: &str, flags: &[String]) {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let mut members = members(&dir, scheme, flags);
    members.iter_mut().for_each(Member::start);
    members[0].put(0).await;

    // A killed member leaves its socket file, which must not prevent the next start.
    let mut away = members.remove(MEMBERS - 1);
    away.process = None;
    assert!(away.socket.exists(), "the socket file is left");
    members[0].fill().await;
    members[0].put(WRITES).await;
    away.start();
    away.wait_value(WRITES).await;
    assert!(away.log().contains(INSTALLED), "{}", away.log());

    // If the first member was the leader, the other two have to elect a new one.
    let mut first = members.remove(0);
    first.process = None;
    away.put(WRITES + 1).await;
    first.start();
    members.extend([first, away]);
    for member in &mut members {
        member.wait_value(WRITES + 1).await;
        let mut process = member.process.take().expect("it runs");
        assert!(
            !process.stop().success(),
            "like etcd, it is terminated by the signal"
        );
        assert!(!member.socket.exists(), "the socket file is removed");
    }
    let readable = modes::readable_by_others(dir.path());
    assert!(readable.is_empty(), "{readable:?}");
}

struct Member {
    client: Client,
    flags: Vec<String>,
    socket: PathBuf,
    log: PathBuf,
    process: Option<Process>,
}

/// Creates the members without starting them.
fn members(dir: &TempDir, scheme: &str, flags: &[String]) -> Vec<Member> {
    let addresses = Addresses::loopback();
    let socket = |nth: usize| dir.path().join(format!("m{nth}.sock"));
    let url = |nth| format!("{scheme}://{}", socket(nth).display());
    let cluster = (0..MEMBERS).map(|nth| format!("m{nth}={}", url(nth)));
    let cluster = cluster.collect::<Vec<_>>().join(",");
    let member = |nth| {
        let endpoint = format!("{}:{CLIENT_PORT}", addresses.host(nth));
        let own = [
            format!("--name=m{nth}"),
            format!(
                "--data-dir={}",
                dir.path().join(format!("m{nth}")).display()
            ),
            format!("--listen-client-urls=http://{endpoint}"),
            format!("--advertise-client-urls=http://{endpoint}"),
            format!("--listen-peer-urls={}", url(nth)),
            format!("--initial-advertise-peer-urls={}", url(nth)),
            format!("--initial-cluster={cluster}"),
            "--snapshot-count=100".to_owned(),
            "--snapshot-catchup-entries=10".to_owned(),
            "--unsafe-no-fsync=true".to_owned(),
        ];
        Member {
            client: Client::lazy(&endpoint, &Credentials::default()),
            flags: [&own, flags].concat(),
            socket: socket(nth),
            log: dir.path().join(format!("m{nth}.log")),
            process: None,
        }
    };
    (0..MEMBERS).map(member).collect()
}

impl Member {
    fn start(&mut self) {
        let program = Kind::Sternpost.program();
        self.process = Some(Process::start(&program, &self.flags, &[], &self.log));
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Writes a value, and retries while there is no leader.
    async fn put(&self, value: usize) {
        wait::until_async("a write", LIMIT, || async {
            let put = pb::PutRequest {
                key: "k".into(),
                value: value.to_string().into(),
                ..Default::default()
            };
            self.client.kv.clone().put(put).await.ok()
        })
        .await;
    }

    async fn fill(&self) {
        let mut writers = JoinSet::new();
        for first in 0..CONCURRENCY {
            let mut kv = self.client.kv.clone();
            writers.spawn(async move {
                for number in (first..WRITES).step_by(CONCURRENCY) {
                    let put = pb::PutRequest {
                        key: number.to_string().into(),
                        ..Default::default()
                    };
                    kv.put(put).await.expect("there is a quorum");
                }
            });
        }
        writers.join_all().await;
    }

    /// Waits until this member has applied a value.
    async fn wait_value(&self, value: usize) {
        wait::until_async("a value that was written elsewhere", LIMIT, || async {
            let range = pb::RangeRequest {
                key: "k".into(),
                serializable: true,
                ..Default::default()
            };
            let found = self.client.kv.clone().range(range).await.ok()?;
            let found = found.into_inner().kvs;
            (found.first()?.value == value.to_string()).then_some(())
        })
        .await;
    }
}
