//! A cluster of one or three members, and the writes that it has acknowledged.

use super::cache::{self, REQUEST_LIMIT};
use super::hosts::{Hosts, LIMIT};
use bytes::Bytes;
use std::{collections::BTreeSet, ops::Range, time::Duration};
use sternpost_conformance::{client::Client, tls::credentials::Credentials, wait};
use sternpost_proto::etcdserverpb as pb;
use tokio::{runtime::Runtime, time::timeout};

pub struct Site {
    pub hosts: Hosts,
    pub members: Range<usize>,
    /// Whether the members use `--sternpost-join` instead of `--initial-cluster`.
    pub joins: bool,
    /// Further flags of all members.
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
            "--heartbeat-interval=100",
            "--election-timeout=1000",
        ];
        Self {
            hosts: Hosts::new(),
            members: 0..size,
            joins: false,
            flags: flags.map(str::to_owned).into(),
            written: Vec::new(),
            revision: 0,
            runtime: runtime.expect("a runtime starts"),
        }
    }

    /// Starts a member. `state` is its `--initial-cluster-state`.
    pub fn start(&mut self, nth: usize, state: &str) {
        let url = |nth| self.hosts.peer_urls(nth..nth + 1);
        let peers: Vec<_> = self
            .members
            .clone()
            .map(|it| format!("m{it}={}", url(it)))
            .collect();
        let own = match self.joins {
            true => self.hosts.join(self.members.clone()),
            false => vec![
                format!("--initial-cluster={}", peers.join(",")),
                format!("--initial-cluster-state={state}"),
                format!("--initial-advertise-peer-urls={}", url(nth)),
                format!(
                    "--advertise-client-urls=http://{}",
                    self.hosts.endpoint(nth)
                ),
                "--sternpost-replace-lost-members=false".to_owned(),
            ],
        };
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
