//! The cluster of one seed, the keys that it must have, and the watching client.

use super::cache::{self, Cache, Keys, REQUEST_LIMIT, Terms};
use super::hosts::{Hosts, LIMIT, MEMBERS, poll};
use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use sternpost_conformance::{client::Client, tls::credentials::Credentials, wait};
use sternpost_proto::etcdserverpb as pb;
use tokio::{runtime::Runtime, time::timeout};

pub struct World {
    pub hosts: Hosts,
    pub random: StdRng,
    /// The keys that the cluster must have.
    pub expected: Keys,
    /// The paths of all copies of volumes so far.
    pub copies: Vec<String>,
    /// The highest revision that a write has returned.
    revision: i64,
    terms: Terms,
    cache: Cache,
    runtime: Runtime,
}

impl World {
    /// Starts a cluster and the client.
    pub fn new(seed: u64) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build();
        let mut world = Self {
            hosts: Hosts::new(),
            random: StdRng::seed_from_u64(seed),
            expected: Keys::new(),
            copies: Vec::new(),
            revision: 0,
            terms: Terms::default(),
            cache: Cache::default(),
            runtime: runtime.expect("a runtime starts"),
        };
        let endpoints = MEMBERS.map(|nth| world.hosts.endpoint(nth)).collect();
        world.runtime.spawn(world.cache.clone().run(endpoints));
        world.start_all(&[]);
        world.check();
        world
    }

    pub fn start_all(&mut self, flags: &[String]) {
        MEMBERS.for_each(|nth| self.hosts.start(nth, flags));
    }

    pub fn wipe_all(&mut self) {
        MEMBERS.for_each(|nth| self.hosts.wipe(nth));
    }

    pub fn any_member(&mut self) -> usize {
        self.random.random_range(MEMBERS)
    }

    /// Copies the volume of any member, and returns that member.
    pub fn keep_copy(&mut self) -> usize {
        let (nth, to) = (
            self.any_member(),
            self.hosts.path(&format!("copy{}", self.copies.len())),
        );
        self.hosts.copy_volume(nth, &to);
        self.copies.push(to);
        nth
    }

    /// Checks that all members are ready and have the expected keys, also after further writes.
    pub fn check(&mut self) {
        poll("the members are ready", || self.is_healthy());
        for nth in MEMBERS {
            assert_eq!(self.read(nth), self.expected, "the keys of m{nth}");
        }
        let nth = self.any_member();
        self.write(nth);
    }

    /// Whether the members are ready, and each lists exactly them as voters.
    pub fn is_healthy(&self) -> bool {
        let names: Vec<String> = MEMBERS.map(|nth| format!("m{nth}")).collect();
        let mut members = MEMBERS;
        members.all(|nth| self.hosts.is_ready(nth) && self.voters(nth).as_ref() == Some(&names))
    }

    /// Writes new keys through a member, and waits until the cache equals the store.
    pub fn write(&mut self, nth: usize) {
        for _ in 0..self.random.random_range(1..4) {
            let key = Bytes::from(format!("key{}", self.random.random::<u64>()));
            let header = self.put(nth, &key);
            self.terms.see(&header);
            let revision = header.revision;
            assert!(
                revision > self.revision,
                "revision {revision} follows {}",
                self.revision
            );
            self.revision = revision;
            self.expected.insert(key, "value".into());
        }
        wait::until("the cache equals the store", LIMIT, || {
            (self.cache.keys() == self.expected).then_some(())
        });
    }

    /// Waits until the backups restore all writes.
    pub fn wait_archived(&self) {
        self.hosts.wait_archived(MEMBERS, self.revision);
    }

    pub fn put(&self, nth: usize, key: &Bytes) -> pb::ResponseHeader {
        let put = || async {
            let request = pb::PutRequest {
                key: key.clone(),
                value: "value".into(),
                ..Default::default()
            };
            let response = timeout(REQUEST_LIMIT, self.client(nth).kv.put(request)).await;
            response.ok()?.ok()?.into_inner().header
        };
        self.runtime
            .block_on(wait::until_async("a put succeeds", LIMIT, put))
    }

    /// A linearizable read, after which the member has all writes.
    pub fn read(&self, nth: usize) -> Keys {
        let read = wait::until_async("a member answers", LIMIT, || cache::list(self.client(nth)));
        self.runtime.block_on(read).0
    }

    fn voters(&self, nth: usize) -> Option<Vec<String>> {
        let listed = self.runtime.block_on(async {
            let request = pb::MemberListRequest { linearizable: true };
            timeout(REQUEST_LIMIT, self.client(nth).cluster.member_list(request)).await
        });
        let members = listed.ok()?.ok()?.into_inner().members.into_iter();
        let mut names: Vec<String> = members
            .filter(|it| !it.is_learner)
            .map(|it| it.name)
            .collect();
        names.sort_unstable();
        Some(names)
    }

    fn client(&self, nth: usize) -> Client {
        Client::lazy(&self.hosts.endpoint(nth), &Credentials::default())
    }
}
