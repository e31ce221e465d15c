//! Writes unique keys to the pods of a release, whether they are ready or not.

use std::collections::BTreeMap;
use std::time::Duration;
use sternpost_conformance::cluster::steady::SteadyLoad;
use sternpost_conformance::{client::Client, tls::credentials::Credentials};
use sternpost_proto::etcdserverpb as pb;
use tokio::{runtime::Runtime, time::timeout};

/// The interval between two puts to each pod.
const PUT_EVERY: Duration = Duration::from_millis(900);
const REQUEST_LIMIT: Duration = Duration::from_secs(3);

/// Keys with the revisions of their puts.
pub type Writes = BTreeMap<String, i64>;

pub struct Load {
    port: u16,
    puts: SteadyLoad,
    /// The client for each pod's address, with its number in `puts`.
    clients: BTreeMap<String, (usize, Client)>,
    runtime: Runtime,
}

impl Load {
    pub fn start(port: u16) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build();
        Self {
            port,
            puts: SteadyLoad::new(&port.to_string(), 0),
            clients: BTreeMap::new(),
            runtime: runtime.expect("a runtime starts"),
        }
    }

    pub fn set_addresses(&mut self, addresses: Vec<String>) {
        let _inside = self.runtime.enter();
        let gone = self.clients.extract_if(.., |it, _| !addresses.contains(it));
        gone.for_each(|(_, (nth, _))| self.puts.leave(nth));
        for address in addresses {
            let endpoint = format!("{address}:{}", self.port);
            self.clients.entry(address).or_insert_with(|| {
                let client = Client::lazy(&endpoint, &Credentials::default());
                (self.puts.add(client.clone(), PUT_EVERY), client)
            });
        }
    }

    pub fn acknowledged(&self) -> Writes {
        let acks = self.puts.acks().into_iter();
        acks.map(|(key, ack)| (key, ack.revision)).collect()
    }

    /// Gives up all puts so far.
    pub fn forget(&self) {
        self.puts.forget();
    }

    /// Writes a new key, and returns it.
    pub fn put(&self, address: &str) -> Option<String> {
        let (nth, client) = self.clients[address].clone();
        let put = async { timeout(REQUEST_LIMIT, self.puts.put(nth, client)).await };
        self.runtime.block_on(put).ok()?
    }

    /// Reads all keys, which must be this release's.
    pub fn read(&self, address: &str) -> Option<Writes> {
        let (_, mut client) = self.clients[address].clone();
        let all = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..Default::default()
        };
        let read = self
            .runtime
            .block_on(async { timeout(REQUEST_LIMIT, client.kv.range(all)).await });
        let kvs = read.ok()?.ok()?.into_inner().kvs;
        let found: Writes = kvs
            .iter()
            .map(|kv| {
                (
                    String::from_utf8_lossy(&kv.key).into_owned(),
                    kv.mod_revision,
                )
            })
            .collect();
        let prefix = self.port.to_string();
        assert!(
            found.keys().all(|key| key.starts_with(&prefix)),
            "{address} has the data of the other release"
        );
        Some(found)
    }
}
