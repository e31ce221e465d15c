//! Tests systemd's notify protocol, which etcd's packages use (`Type=notify`). During a long
//! startup, the server asks for more time, and at the end it reports readiness. If the server is
//! killed while it takes over etcd's data, it resumes the takeover on the next start.

use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;
use sternpost_conformance::cluster::Plan;
use sternpost_conformance::snapshots::work::work;
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

/// How long to wait for a notification from the server, or for the takeover's first flush; long
/// enough for a very busy machine.
const LIMIT: Duration = Duration::from_secs(60);
/// The number of large values. Together they exceed what the storage engine keeps in memory, so the
/// engine flushes during the takeover.
const VALUES: u32 = 120;
const VALUE_BYTES: usize = 1 << 20;

/// A number of SST files that is larger than one flush creates. Once there are this many, the first
/// flush has finished.
const TABLES: usize = 8;

/// The service manager's socket, and the environment variable that names it.
struct Manager {
    socket: UnixDatagram,
    environment: Vec<(String, PathBuf)>,
}

impl Manager {
    fn new(name: &str) -> Self {
        let name = format!("sternpost-{name}-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).expect("the name is short");
        let socket = UnixDatagram::bind_addr(&address).expect("the name is new");
        socket
            .set_read_timeout(Some(LIMIT))
            .expect("the timeout is valid");
        Self {
            socket,
            environment: vec![("NOTIFY_SOCKET".to_owned(), format!("@{name}").into())],
        }
    }

    /// Receives messages until the server reports that it is ready.
    fn receive_until_ready(&self) -> Vec<String> {
        let mut messages = Vec::new();
        let mut message = [0; 4096];
        while !messages
            .iter()
            .any(|text: &String| text.contains("READY=1"))
        {
            let length = self.socket.recv(&mut message);
            let length = length.unwrap_or_else(|error| panic!("{error}: {messages:?}"));
            messages.push(String::from_utf8_lossy(&message[..length]).into_owned());
        }
        messages
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_extends_the_timeout_and_resumes_after_a_kill() {
    let etcd = Plan::new(Kind::Etcd, 1).without_fsync().start();
    work(&mut etcd.client(0), 61, 100).await;
    for number in 0..VALUES {
        let put = pb::PutRequest {
            key: format!("large/{number}").into(),
            value: vec![number as u8; VALUE_BYTES].into(),
            ..Default::default()
        };
        etcd.client(0).kv.put(put).await.expect("the put succeeds");
    }
    let hash = pb::HashKvRequest { revision: 0 };
    let before = etcd.client(0).maintenance.hash_kv(hash).await;
    let before = before.expect("a hash").into_inner();
    let mut cluster = etcd;
    cluster.stop(0);
    cluster.switch_to(Kind::Sternpost);
    let manager = Manager::new("takeover");
    cluster.set_environment(0, manager.environment.clone());
    cluster.spawn(0);
    let building = cluster.member(0).data_dir().join("member/takeover/state");
    wait::until("the takeover's first flush", LIMIT, || {
        let files = fs::read_dir(&building).ok()?.flatten();
        let is_table =
            |file: &fs::DirEntry| file.path().extension().is_some_and(|end| end == "sst");
        (files.filter(is_table).count() > TABLES).then_some(())
    });
    cluster.kill(0);
    cluster.start(0);
    let log = cluster.member(0).log_text();
    assert!(log.contains("resuming an interrupted takeover"), "{log}");
    let messages = manager.receive_until_ready();
    assert!(
        messages[0].starts_with("EXTEND_TIMEOUT_USEC="),
        "{messages:?}"
    );
    assert!(messages[0].contains("\nSTATUS="), "{messages:?}");

    let mut client = cluster.client(0);
    let found = client
        .maintenance
        .hash_kv(pb::HashKvRequest { revision: 0 })
        .await;
    let found = found.expect("a hash").into_inner();
    assert_eq!(
        (found.hash, found.hash_revision),
        (before.hash, before.hash_revision)
    );
}
