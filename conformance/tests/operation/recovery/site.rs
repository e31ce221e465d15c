//! A cluster of one or three members, and the writes that it has acknowledged.

use super::cache::{self, Cache, REQUEST_LIMIT, Terms};
use super::hosts::{Hosts, LIMIT};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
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
    /// A client that goes on through all breaks, once [`Self::start_watcher`] has started it.
    pub watcher: Option<(Cache, Terms)>,
    pub runtime: Runtime,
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
            watcher: None,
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
        let mut own = if self.joins {
            self.hosts.join(self.members.clone())
        } else {
            vec![
                format!("--initial-cluster={}", peers.join(",")),
                format!("--initial-cluster-state={state}"),
                format!("--initial-advertise-peer-urls={}", url(nth)),
                format!(
                    "--advertise-client-urls=http://{}",
                    self.hosts.endpoint(nth)
                ),
            ]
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
        let header = wait::until("a put succeeds", LIMIT, || self.try_put(nth, &key, value));
        if let Some((_, terms)) = &mut self.watcher {
            terms.see(&header);
        }
        let revision = header.revision;
        assert!(
            revision > self.revision,
            "revision {revision} follows {}",
            self.revision
        );
        self.revision = revision;
        self.written.push(key);
    }

    /// Returns the header of the put, if it is acknowledged in time.
    pub fn try_put(&self, nth: usize, key: &Bytes, value: &str) -> Option<pb::ResponseHeader> {
        let request = pb::PutRequest {
            key: key.clone(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let put = async { timeout(REQUEST_LIMIT, self.client(nth).kv.put(request)).await };
        self.runtime.block_on(put).ok()?.ok()?.into_inner().header
    }

    /// A linearizable read, after which the member's log has all writes.
    pub fn read(&self, nth: usize) -> BTreeSet<Bytes> {
        let read = wait::until_async("a member answers", LIMIT, || cache::list(self.client(nth)));
        self.runtime.block_on(read).0.into_keys().collect()
    }

    /// Waits until a member, which may be a learner, has applied the last write.
    pub fn wait_applied(&self, nth: usize) {
        wait::until("a member has the last write", LIMIT, || {
            (self.status(nth)?.header?.revision >= self.revision).then_some(())
        });
    }

    pub fn status(&self, nth: usize) -> Option<pb::StatusResponse> {
        let status = self.runtime.block_on(async {
            let request = pb::StatusRequest::default();
            timeout(REQUEST_LIMIT, self.client(nth).maintenance.status(request)).await
        });
        Some(status.ok()?.ok()?.into_inner())
    }

    pub fn start_watcher(&mut self) {
        let endpoints = self.members.clone().map(|nth| self.hosts.endpoint(nth));
        let cache = Cache::default();
        self.runtime.spawn(cache.clone().run(endpoints.collect()));
        self.watcher = Some((cache, Terms::default()));
    }

    /// Waits until the watcher has the keys and values of a member.
    pub fn wait_cached(&self, nth: usize) {
        let (cache, _) = self.watcher.as_ref().expect("it was started");
        let read = wait::until_async("a member answers", LIMIT, || cache::list(self.client(nth)));
        let (stored, _) = self.runtime.block_on(read);
        wait::until("the cache equals the store", LIMIT, || {
            (cache.keys() == stored).then_some(())
        });
    }

    /// The header of a linearizable read.
    pub fn header(&self, nth: usize) -> pb::ResponseHeader {
        wait::until("a member answers", LIMIT, || {
            self.range(nth, 0).ok()?.header
        })
    }

    /// Reads all keys at a revision.
    pub fn range(&self, nth: usize, revision: i64) -> tonic::Result<pb::RangeResponse> {
        let all = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision,
            ..Default::default()
        };
        let read = async { timeout(REQUEST_LIMIT, self.client(nth).kv.range(all)).await };
        let late = |_| tonic::Status::deadline_exceeded("no answer");
        Ok(self.runtime.block_on(read).map_err(late)??.into_inner())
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
        let leads = |nth| {
            let status = self.status(nth)?;
            (status.header?.member_id == status.leader).then_some(nth)
        };
        wait::until("there is a leader", LIMIT, || {
            self.members.clone().find_map(leads)
        })
    }

    pub fn client(&self, nth: usize) -> Client {
        Client::lazy(&self.hosts.endpoint(nth), &Credentials::default())
    }
}
