//! Counts requests, bytes, watches and errors for each client. A client is identified by its user
//! name or its address.

use crate::traffic::load;
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::HashMap,
    fmt,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::ClientUsage;

/// The table's capacity. When the table is full, the least active clients without an open call are
/// evicted.
const CLIENTS_MAX: usize = 1024;

#[derive(Clone, PartialEq, Eq, Hash)]
enum Name {
    User(Arc<str>),
    /// `None` for a Unix socket.
    Address(Option<IpAddr>),
    /// All clients that don't fit into the table.
    Others,
}

type Totals = Arc<Mutex<ClientUsage>>;

#[derive(Default)]
pub struct Clients(Mutex<HashMap<Name, Totals>>);

impl Clients {
    /// All clients, most active first.
    pub fn list(&self) -> Vec<ClientUsage> {
        heaviest_first(self.0.lock().values().map(|it| it.lock().clone()).collect())
    }

    /// If the table is full, drops the less active half of the idle clients.
    pub fn trim(&self) {
        let mut table = self.0.lock();
        if table.len() >= CLIENTS_MAX {
            let mut loads: Vec<u64> = table.values().map(|it| load_of(&it.lock())).collect();
            let median = *loads.select_nth_unstable(CLIENTS_MAX / 2).1;
            table.retain(|_, it| Arc::strong_count(it) > 1 || load_of(&it.lock()) > median);
        }
    }

    fn totals(&self, name: Name) -> Totals {
        let mut table = self.0.lock();
        let fits = table.len() < CLIENTS_MAX || table.contains_key(&name);
        let totals = table
            .entry(if fits { name } else { Name::Others })
            .or_insert_with_key(|name| {
                let client = match name {
                    Name::User(user) => format!("user {}", escape(user.as_bytes())),
                    Name::Address(Some(address)) => address.to_canonical().to_string(),
                    Name::Address(None) => "Unix socket".to_owned(),
                    Name::Others => "others".to_owned(),
                };
                Arc::new(Mutex::new(ClientUsage {
                    client,
                    ..ClientUsage::default()
                }))
            });
        totals.clone()
    }
}

fn load_of(client: &ClientUsage) -> u64 {
    load(client.requests, client.received_bytes + client.sent_bytes)
}

fn heaviest_first(mut clients: Vec<ClientUsage>) -> Vec<ClientUsage> {
    clients.sort_by_key(|it| Reverse(load_of(it)));
    clients
}

/// Adds up the totals that several members have for the same client.
pub fn merge_clients(all: impl IntoIterator<Item = ClientUsage>) -> Vec<ClientUsage> {
    let mut sums = HashMap::<String, ClientUsage>::new();
    for one in all {
        let sum = sums.entry(one.client.clone()).or_default();
        sum.client = one.client;
        sum.requests += one.requests;
        sum.errors += one.errors;
        sum.received_bytes += one.received_bytes;
        sum.sent_bytes += one.sent_bytes;
        sum.watches += one.watches;
    }
    heaviest_first(sums.into_values().collect())
}

/// Returns the caller's user name, once the call has been authenticated.
pub type FindUser = Box<dyn Fn() -> Option<Arc<str>> + Send + Sync>;

/// Counts the traffic of one call. The client is identified only at the first response, because its
/// user name is known by then.
pub struct ClientMeter {
    clients: Arc<Clients>,
    address: Option<IpAddr>,
    user: FindUser,
    totals: OnceLock<Totals>,
    /// The request size, held here until the client is identified.
    received_bytes: AtomicU64,
    watches: AtomicU64,
}

impl ClientMeter {
    pub(crate) fn new(clients: Arc<Clients>, address: Option<IpAddr>, user: FindUser) -> Self {
        Self {
            clients,
            address,
            user,
            totals: OnceLock::new(),
            received_bytes: AtomicU64::new(0),
            watches: AtomicU64::new(0),
        }
    }

    /// Counts the request message.
    pub fn received(&self, bytes: usize) {
        self.received_bytes.store(bytes as u64, Relaxed);
    }

    /// Counts response messages.
    pub fn sent(&self, bytes: u64) {
        self.totals().lock().sent_bytes += bytes;
    }

    /// Sets the number of watches on this call.
    pub fn set_watches(&self, watches: usize) {
        let mut totals = self.totals().lock();
        totals.watches += watches as u64;
        totals.watches -= self.watches.swap(watches as u64, Relaxed);
    }

    /// Counts an error.
    pub fn failed(&self) {
        self.totals().lock().errors += 1;
    }

    fn totals(&self) -> &Totals {
        self.totals.get_or_init(|| {
            let totals = self
                .clients
                .totals((self.user)().map_or(Name::Address(self.address), Name::User));
            let mut counts = totals.lock();
            counts.requests += 1;
            counts.received_bytes += self.received_bytes.load(Relaxed);
            drop(counts);
            totals
        })
    }
}

impl Drop for ClientMeter {
    fn drop(&mut self) {
        self.set_watches(0);
    }
}

impl fmt::Debug for ClientMeter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientMeter")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn many_addresses_displace_neither_watchers_nor_busy_clients() {
        let clients = Arc::<Clients>::default();
        let call = |address: u32| {
            ClientMeter::new(
                clients.clone(),
                Some(Ipv4Addr::from(address).into()),
                Box::new(|| None),
            )
        };
        let watcher = call(0);
        watcher.set_watches(3);
        (1..5000)
            .chain([7])
            .for_each(|address| call(address).sent(1));
        assert_eq!(clients.list().len(), CLIENTS_MAX + 1);
        clients.trim();
        let left: Vec<_> = clients
            .list()
            .iter()
            .map(|it| format!("{} {}", it.client, it.watches))
            .collect();
        assert_eq!(left, ["others 0", "0.0.0.7 0", "0.0.0.0 3"]);
        drop(watcher);
        assert_eq!(clients.list()[2].watches, 0);
    }
}
