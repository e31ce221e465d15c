//! A cluster of one or three members, and the writes that it has acknowledged.

use super::cache::{self, REQUEST_LIMIT};
use super::hosts::{Hosts, LIMIT};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};
use sternpost_conformance::{binaries, client::Client, tls::credentials::Credentials, wait};
use sternpost_proto::etcdserverpb as pb;
use tokio::{runtime::Runtime, time::timeout};

pub struct Site {
    pub hosts: Hosts,
    pub members: Range<usize>,
    /// Whether the members use `--sternpost-join` instead of `--initial-cluster`.
    pub joins: bool,
    /// The hosts that run etcd.
    pub etcd: Vec<usize>,
    /// Whether the members have `--wal-dir`, which is `log` in their volumes.
    pub has_log_dirs: bool,
    /// The hosts that are gone for good, each with the host that takes its place.
    pub lost: BTreeMap<usize, usize>,
    /// Further flags of all Sternpost members.
    pub flags: Vec<String>,
    /// The keys of the current history, in the order of their writes.
    pub written: Vec<Bytes>,
    /// The highest revision that a write has returned.
    pub revision: i64,
    runtime: Runtime,
}

impl Site {
    /// A site without backups, whose members are not started yet.
    pub fn new(size: usize) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let flags = [
            "--sternpost-backup-url=",
            "--sternpost-if-backups-exist=ignore",
            "--strict-reconfig-check=false",
            "--unsafe-no-fsync=false",
            "--heartbeat-interval=100",
            "--election-timeout=1000",
        ];
        Self {
            hosts: Hosts::new(),
            members: 0..size,
            joins: false,
            etcd: Vec::new(),
            has_log_dirs: false,
            lost: BTreeMap::new(),
            flags: flags.map(str::to_owned).into(),
            written: Vec::new(),
            revision: 0,
            runtime: runtime.expect("a runtime starts"),
        }
    }

    /// Starts a member. `state` is its `--initial-cluster-state`.
    pub fn start(&mut self, nth: usize, state: &str) {
        self.start_among(nth, state, &Vec::from_iter(self.members.clone()));
    }

    /// Like [`Self::start`], with these hosts in `--initial-cluster`.
    pub fn start_among(&mut self, nth: usize, state: &str, hosts: &[usize]) {
        let url = |nth| self.hosts.peer_urls(nth..nth + 1);
        let peers = Vec::from_iter(hosts.iter().map(|it| format!("m{it}={}", url(*it))));
        let mut own = match self.joins {
            true => self.hosts.join(self.members.clone()),
            false => vec![
                format!("--initial-cluster={}", peers.join(",")),
                format!("--initial-cluster-state={state}"),
                format!("--initial-advertise-peer-urls={}", url(nth)),
                format!(
                    "--advertise-client-urls=http://{}",
                    self.hosts.endpoint(nth)
                ),
            ],
        };
        let log_dir = format!("--wal-dir={}/log", self.hosts.volume(nth));
        own.extend(self.has_log_dirs.then_some(log_dir));
        if self.etcd.contains(&nth) {
            return self.hosts.launch_program(nth, &binaries::etcd(), &own);
        }
        own.push(format!("--sternpost-replace-lost-members={}", self.joins));
        self.hosts.launch(nth, &[own, self.flags.clone()].concat());
    }

    pub fn start_all(&mut self) {
        self.members.clone().for_each(|nth| self.start(nth, "new"));
    }

    /// Writes a new key through a member.
    pub fn write(&mut self, nth: usize) {
        self.write_value(nth, "value");
    }

    pub fn write_value(&mut self, nth: usize, value: &str) {
        let key = Bytes::from(format!("key after {};", self.revision));
        let revision = wait::until("a put succeeds", LIMIT, || {
            self.try_put(nth, &key, value, REQUEST_LIMIT)
        });
        assert!(
            revision > self.revision,
            "revision {revision} follows {}",
            self.revision
        );
        self.revision = revision;
        self.written.push(key);
    }

    /// Returns the revision of the put, if it is acknowledged in time.
    pub fn try_put(&self, nth: usize, key: &Bytes, value: &str, limit: Duration) -> Option<i64> {
        let request = pb::PutRequest {
            key: key.clone(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let put = async { timeout(limit, self.client(nth).kv.put(request)).await };
        Some(
            self.runtime
                .block_on(put)
                .ok()?
                .ok()?
                .into_inner()
                .header?
                .revision,
        )
    }

    /// A linearizable read, after which the member's log has all writes.
    pub fn read(&self, nth: usize) -> BTreeSet<Bytes> {
        let read = wait::until_async("a member answers", LIMIT, || cache::list(self.client(nth)));
        self.runtime.block_on(read).0.into_keys().collect()
    }

    /// Waits until a member, which may be a learner, has applied the last write.
    pub fn wait_applied(&self, nth: usize) {
        let has_applied = async || {
            let mut client = self.client(nth);
            let status = client.maintenance.status(pb::StatusRequest::default());
            let status = timeout(REQUEST_LIMIT, status).await.ok()?.ok()?;
            (status.into_inner().header?.revision >= self.revision).then_some(())
        };
        wait::until("a member has the last write", LIMIT, || {
            self.runtime.block_on(has_applied())
        });
    }

    /// Asserts that a member has exactly the keys of the current history.
    pub fn assert_keys(&self, nth: usize) {
        assert_eq!(
            self.read(nth),
            BTreeSet::from_iter(self.written.clone()),
            "m{nth}"
        );
    }

    pub fn leader(&self) -> usize {
        let leads = async |nth| {
            let mut client = self.client(nth);
            let status = client.maintenance.status(pb::StatusRequest::default());
            let status = timeout(REQUEST_LIMIT, status)
                .await
                .ok()?
                .ok()?
                .into_inner();
            (status.header?.member_id == status.leader).then_some(nth)
        };
        wait::until("there is a leader", LIMIT, || {
            self.members
                .clone()
                .find_map(|nth| self.runtime.block_on(leads(nth)))
        })
    }

    fn client(&self, nth: usize) -> Client {
        Client::lazy(&self.hosts.endpoint(nth), &Credentials::default())
    }
}
