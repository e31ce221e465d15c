//! Resolves the names of members in the background, and remembers the last answers.
//!
//! The system's resolver blocks for many seconds while DNS is down. So each name has at most one
//! lookup, on a thread that neither a dial with a known address nor a shutdown waits for.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// The pause between two lookups of a name while it is being dialled: etcd's interval of dials.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);
/// How long a dial waits for a fresh answer if it has an earlier one.
const FRESH_WAIT: Duration = Duration::from_millis(50);
/// The maximum number of names. A cluster has far fewer, but members are replaced over time.
const NAMES_MAX: usize = 256;

/// The addresses of each `host:port` that has been dialled.
pub struct Resolver {
    lookup: fn(&str) -> io::Result<Vec<SocketAddr>>,
    known: Mutex<BTreeMap<String, watch::Sender<Resolved>>>,
}

#[derive(Default)]
struct Resolved {
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Empty unless the last finished lookup has failed.
    error: String,
    is_running: bool,
    ended: Option<Instant>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            lookup: |authority| Ok(authority.to_socket_addrs()?.collect()),
            known: Mutex::default(),
        }
    }
}

impl Resolver {
    /// The addresses that are known now.
    pub fn known(&self, authority: &str) -> Vec<SocketAddr> {
        match authority.parse() {
            Ok(address) => vec![address],
            Err(_) => self.refresh(authority).borrow().addresses.clone(),
        }
    }

    /// At least one address. Waits for DNS only if the name has never been resolved.
    pub async fn resolve(&self, authority: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = authority.parse() {
            return Ok(vec![address]);
        }
        let mut name = self.refresh(authority);
        drop(tokio::time::timeout(FRESH_WAIT, name.wait_for(|it| !it.is_running)).await);
        let usable = name.wait_for(|it| !it.is_running || !it.addresses.is_empty());
        let found = usable.await.map_err(io::Error::other)?;
        if found.addresses.is_empty() {
            Err(io::Error::other(format!("{authority}: {}", found.error)))
        } else {
            Ok(found.addresses.clone())
        }
    }

    /// The result of a lookup, or of the previous one if it takes longer than `wait`. Unlike
    /// [`Self::resolve`], this fails for a name that has ceased to exist.
    pub async fn latest(&self, authority: &str, wait: Duration) -> Result<Vec<SocketAddr>, String> {
        if let Ok(address) = authority.parse() {
            return Ok(vec![address]);
        }
        let mut name = self.refresh(authority);
        drop(tokio::time::timeout(wait, name.wait_for(|it| !it.is_running)).await);
        let found = name.borrow();
        match found.ended {
            None => Err("the DNS lookup timed out".to_owned()),
            Some(_) if found.error.is_empty() => Ok(found.addresses.clone()),
            Some(_) => Err(found.error.clone()),
        }
    }

    /// Starts a lookup if one is due.
    fn refresh(&self, authority: &str) -> watch::Receiver<Resolved> {
        let mut known = self.known.lock();
        if known.len() > NAMES_MAX {
            known.retain(|_, name| name.borrow().is_running);
        }
        let name = known.entry(authority.to_owned()).or_default();
        let is_due = name.send_if_modified(|it| {
            it.ended.is_none_or(|at| at.elapsed() >= LOOKUP_INTERVAL)
                && !std::mem::replace(&mut it.is_running, true)
        });
        if is_due {
            let (lookup, authority, result) = (self.lookup, authority.to_owned(), name.clone());
            let thread = std::thread::Builder::new().name("dns".into());
            if let Err(error) = thread.spawn(move || finish(&result, lookup(&authority))) {
                finish(name, Err(error));
            }
        }
        name.subscribe()
    }
}

fn finish(name: &watch::Sender<Resolved>, found: io::Result<Vec<SocketAddr>>) {
    name.send_modify(|it| {
        (it.is_running, it.ended) = (false, Some(Instant::now()));
        match found {
            Ok(addresses) => (it.addresses, it.error) = (addresses, String::new()),
            Err(error) => it.error = error.to_string(),
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    #[tokio::test]
    async fn the_last_answer_outlasts_lookups_that_fail_and_hang() {
        static LOOKUPS: AtomicUsize = AtomicUsize::new(0);
        let resolver = Resolver {
            lookup: |_| match LOOKUPS.fetch_add(1, SeqCst) {
                0 => Ok(vec![([127, 0, 0, 1], 7).into()]),
                1 => Err(io::ErrorKind::NotFound.into()),
                _ => loop {
                    std::thread::park();
                },
            },
            ..Resolver::default()
        };
        let mut while_hanging = 0;
        while while_hanging < 5 {
            assert_eq!(resolver.resolve("member:7").await.unwrap()[0].port(), 7);
            while_hanging += usize::from(LOOKUPS.load(SeqCst) > 2);
        }
        assert_eq!(LOOKUPS.load(SeqCst), 3);
    }

    #[tokio::test]
    async fn a_late_result_reaches_the_next_caller() {
        static RESULT: Mutex<Option<io::Result<Vec<SocketAddr>>>> = Mutex::new(None);
        let resolver = Resolver {
            lookup: |_| loop {
                if let Some(result) = RESULT.lock().take() {
                    return result;
                }
                std::thread::park_timeout(Duration::from_millis(1));
            },
            ..Resolver::default()
        };
        let latest = || resolver.latest("member:7", Duration::ZERO);
        assert!(latest().await.unwrap_err().contains("timed out"));
        let found = Ok(vec![SocketAddr::from(([127, 0, 0, 1], 7))]);
        for result in [found.clone(), Err("no such name".to_owned()), found] {
            *RESULT.lock() = Some(result.clone().map_err(io::Error::other));
            let begun = Instant::now();
            while latest().await != result {
                assert!(begun.elapsed() < Duration::from_secs(60), "{result:?}");
            }
        }
    }
}
