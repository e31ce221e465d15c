//! Writes unique keys to the pods of a release in turn, whether they are ready or not.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use sternpost_conformance::{client::Client, tls::credentials::Credentials};
use sternpost_proto::etcdserverpb as pb;
use tokio::{
    runtime::Runtime,
    time::{interval, timeout},
};

const PUT_EVERY: Duration = Duration::from_millis(300);
const REQUEST_LIMIT: Duration = Duration::from_secs(3);

/// Keys with the revisions of their puts.
pub type Writes = BTreeMap<String, i64>;

pub struct Load {
    runtime: Runtime,
    writer: Arc<Writer>,
}

struct Writer {
    port: u16,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// A client for each pod's address.
    clients: BTreeMap<String, Client>,
    acknowledged: Writes,
    /// The number of puts that were sent, and how many of them don't count any more.
    sent: usize,
    forgotten: usize,
}

impl Load {
    pub fn start(port: u16) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime starts");
        let writer = Arc::new(Writer {
            port,
            state: Mutex::default(),
        });
        runtime.spawn(writer.clone().run());
        Self { runtime, writer }
    }

    pub fn set_addresses(&self, addresses: Vec<String>) {
        let _inside = self.runtime.enter();
        let clients = &mut self.writer.state().clients;
        clients.retain(|address, _| addresses.contains(address));
        for address in addresses {
            let endpoint = format!("{address}:{}", self.writer.port);
            clients
                .entry(address)
                .or_insert_with(|| Client::lazy(&endpoint, &Credentials::default()));
        }
    }

    pub fn acknowledged(&self) -> Writes {
        self.writer.state().acknowledged.clone()
    }

    /// Gives up all puts so far.
    pub fn forget(&self) {
        let mut state = self.writer.state();
        state.forgotten = state.sent;
        state.acknowledged.clear();
    }

    /// Writes a new key, and returns it.
    pub fn put(&self, address: &str) -> Option<String> {
        let client = self.writer.state().clients[address].clone();
        self.runtime.block_on(self.writer.clone().put(client))
    }

    /// Reads all keys, which must be this release's.
    pub fn read(&self, address: &str) -> Option<Writes> {
        let mut client = self.writer.state().clients[address].clone();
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
        let prefix = self.writer.port.to_string();
        assert!(
            found.keys().all(|key| key.starts_with(&prefix)),
            "{address} has the data of the other release"
        );
        Some(found)
    }
}

impl Writer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    async fn run(self: Arc<Self>) {
        let mut ticks = interval(PUT_EVERY);
        for turn in 0..usize::from(u16::MAX) {
            ticks.tick().await;
            let client = self.state().clients.values().cycle().nth(turn).cloned();
            if let Some(client) = client {
                tokio::spawn(self.clone().put(client));
            }
        }
    }

    async fn put(self: Arc<Self>, mut client: Client) -> Option<String> {
        let number = {
            let mut state = self.state();
            state.sent += 1;
            state.sent
        };
        let key = format!("{}/{number}", self.port);
        let put = pb::PutRequest {
            key: key.clone().into(),
            ..Default::default()
        };
        let response = timeout(REQUEST_LIMIT, client.kv.put(put))
            .await
            .ok()?
            .ok()?;
        let revision = response.into_inner().header?.revision;
        let mut state = self.state();
        if number > state.forgotten {
            state.acknowledged.insert(key.clone(), revision);
        }
        Some(key)
    }
}
