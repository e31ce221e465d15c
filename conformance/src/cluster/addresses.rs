//! Reserves addresses for a cluster, so that tests in other processes don't use them.

use super::member::{CLIENT_PORT, PEER_PORT};
use crate::network::Network;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

/// First port of the clusters on `[::1]`, below the ephemeral ports.
const IPV6_PORTS: u16 = 13_000;
/// Maximum number of clusters on `[::1]`.
const IPV6_CLUSTERS: u32 = 900;
/// Number of ports that a cluster on `[::1]` reserves. Each member uses two.
const CLUSTER_PORTS: u16 = 20;
/// A process reserves the addresses of a cluster by listening on this port. For IPv4, it listens on
/// the last host of the cluster's subnet. For `[::1]`, it listens on this port plus the cluster's
/// number.
const CLAIM_PORT: u16 = 31_000;

/// The addresses on which the members of a cluster listen.
#[derive(Clone)]
pub enum Addresses {
    /// The first three octets of the loopback addresses, `127.x.y`.
    Loopback(String),
    /// The first port on `[::1]`, the only loopback address of IPv6.
    LoopbackIpv6(u16),
    /// Hosts 1, 2, ... of a test network.
    Network(Arc<Network>),
}

impl Addresses {
    /// Reserves loopback addresses for the lifetime of this process.
    ///
    /// # Panics
    /// When all are taken.
    #[must_use]
    pub fn loopback() -> Self {
        let mut networks = numbers(254 * 256).map(|number| (1 + number / 256, number % 256));
        let is_ours =
            |(two, three): &(u32, u32)| claim(&format!("127.{two}.{three}.254"), CLAIM_PORT);
        let (two, three) = networks.find(is_ours).expect("clusters are few");
        Self::Loopback(format!("127.{two}.{three}"))
    }

    /// Reserves ports on `[::1]` for the lifetime of this process.
    ///
    /// # Panics
    /// When all are taken.
    #[must_use]
    pub fn loopback_ipv6() -> Self {
        let mut ranges = numbers(IPV6_CLUSTERS).map(|number| number as u16);
        let is_ours = |number: &u16| claim("[::1]", CLAIM_PORT + number);
        let number = ranges.find(is_ours).expect("clusters are few");
        Self::LoopbackIpv6(IPV6_PORTS + number * CLUSTER_PORTS)
    }

    /// The address of the `nth` member, from 0.
    #[must_use]
    pub fn host(&self, nth: usize) -> String {
        let number = u8::try_from(nth + 1).expect("members are few");
        match self {
            Self::Loopback(prefix) => format!("{prefix}.{number}"),
            Self::LoopbackIpv6(_) => "[::1]".to_owned(),
            Self::Network(network) => network.address(number),
        }
    }

    /// Returns two `host:port` addresses of the `nth` member: the first for peers, the second for
    /// clients.
    pub(super) fn endpoints(&self, nth: usize) -> (String, String) {
        let (peer, client) = match self {
            Self::LoopbackIpv6(first) => {
                let port = first + 2 * u16::try_from(nth).expect("members are few");
                (port + 1, port)
            }
            _ => (PEER_PORT, CLIENT_PORT),
        };
        let host = self.host(nth);
        (format!("{host}:{peer}"), format!("{host}:{client}"))
    }
}

/// Yields all numbers below `end`, as candidates for a cluster's number. The starting point depends
/// on the process ID, so that concurrent suites rarely try to reserve the same addresses.
fn numbers(end: u32) -> impl Iterator<Item = u32> {
    let first = std::process::id() * 8;
    (0..end).map(move |nth| (first + nth) % end)
}

/// Reserves a cluster's addresses for the lifetime of this process, so that concurrent suites don't
/// use them. Returns false if another process has reserved them.
fn claim(host: &str, port: u16) -> bool {
    static HELD: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    let listener = TcpListener::bind(format!("{host}:{port}"));
    let mut held = HELD.lock().expect("no holder panics");
    listener.map(|listener| held.push(listener)).is_ok()
}
