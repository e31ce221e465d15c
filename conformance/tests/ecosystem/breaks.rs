//! A member behind a load balancer loses its newest writes: first in a restore without flags, and
//! then in the promotion of a standby. Its clients must go on without a restart.

use std::path::Path;
use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::{binaries, command, process::Process, snapshots, target::Kind, wait};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The last copy misses this many elections.
const ELECTIONS: usize = 5;

#[derive(Clone, Copy, Debug)]
pub enum Break {
    Restore,
    Promotion,
}

pub const BREAKS: [Break; 2] = [Break::Restore, Break::Promotion];

pub struct Site {
    cluster: Cluster,
    backend: watch::Sender<String>,
    /// The URL of the load balancer.
    pub url: String,
}

impl Site {
    pub async fn start() -> Self {
        let cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
        let (backend, backends) = watch::channel(cluster.endpoint(0).to_owned());
        let url = balancer(backends).await;
        Self {
            cluster,
            backend,
            url,
        }
    }

    pub fn etcdctl(&self, words: &[&str]) {
        let flags = [
            "--endpoints",
            &self.url,
            "--dial-timeout=60s",
            "--command-timeout=60s",
        ];
        let output = command::run(&binaries::etcdctl(), &[words, &flags].concat());
        assert_eq!(output.code, 0, "{words:?}: {}", output.errors);
    }

    /// Loses the writes of `lost`, and some terms. A site can have one promotion, as its last break.
    pub async fn lose(&mut self, kind: Break, lost: impl FnOnce(&Self)) {
        println!("{kind:?}");
        let file = self.cluster.member(0).dir().join("saved.db");
        match kind {
            Break::Restore => snapshots::save(self.cluster.endpoint(0), &file),
            Break::Promotion => {
                let standby = self.cluster.add_standby().await;
                self.cluster.stop(standby);
            }
        }
        for _ in 0..ELECTIONS {
            self.cluster.kill(0);
            self.cluster.start(0);
        }
        lost(self);
        self.cluster.kill(0);
        match kind {
            Break::Restore => {
                self.cluster.empty(0);
                snapshots::restore(&self.cluster, 0..1, &file, &[]);
                self.cluster.start(0);
            }
            Break::Promotion => {
                self.cluster.spawn(1);
                self.cluster.promote_standby(1);
                self.backend
                    .send_replace(self.cluster.endpoint(1).to_owned());
            }
        }
    }
}

/// Runs a program that caches the keys below `cache/`, and prints their names after each change.
pub async fn assert_cache_follows(program: &str, script: &str) {
    let (mut site, dir) = (
        Site::start().await,
        tempfile::tempdir().expect("it is writable"),
    );
    let script = binaries::conformance_dir().join(script);
    let modules = script.with_file_name("bin/node_modules");
    let variables = [
        ("ETCDCTL_ENDPOINTS".into(), site.url.clone().into()),
        ("NODE_PATH".into(), modules),
    ];
    let words = [script.display().to_string()];
    let client = Process::start(
        Path::new(program),
        &words,
        &variables,
        &dir.path().join("log"),
    );
    let wait_for = |keys: &str| {
        wait::until(&format!("the cache has {keys}"), START_LIMIT, || {
            assert!(!client.has_ended(), "{}", client.tail());
            (client.last_line() == keys).then_some(())
        });
    };
    let put = |site: &Site, key: &str| site.etcdctl(&["put", key, "value"]);
    let mut kept = "cache/kept".to_owned();
    put(&site, &kept);
    wait_for(&kept);
    for (nth, kind) in BREAKS.into_iter().enumerate() {
        let lost = |site: &Site| {
            put(site, "cache/z");
            wait_for(&format!("{kept} cache/z"));
        };
        site.lose(kind, lost).await;
        wait_for(&kept);
        let new = format!("cache/new{nth}");
        put(&site, &new);
        kept = format!("{kept} {new}");
        wait_for(&kept);
    }
}

/// Starts a load balancer with one backend, and returns its URL.
pub async fn balancer(backend: watch::Receiver<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let address = backend.borrow().clone();
            tokio::spawn(async move {
                let mut member = TcpStream::connect(address).await?;
                client.set_nodelay(true)?;
                member.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut client, &mut member).await
            });
        }
    });
    url
}
