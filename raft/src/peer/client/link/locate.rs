//! Finds the address at which a member answers.
//!
//! A peer URL may lead nowhere, or to another server: DNS is down or stale, or `member update` came
//! before the move. So the address that answered last and the one from which the member calls are
//! dialled too. If a firewall closes all of them, the member is asked to open the socket. A connection
//! is used only after the server has identified itself as that member.

use super::{REDIAL_INTERVAL, http2::Http2, receipts::Watcher};
use crate::{
    peer::{
        client::dial::{Dial, Dialled, NEXT_URL_DELAY},
        transport::Presence,
        wire::caller::Caller,
    },
    types::Timing,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tonic::Status;

/// Connects to one member.
pub(super) struct Locator {
    pub(super) caller: Caller,
    dial: Arc<dyn Dial>,
    timing: Timing,
    known: Mutex<Addresses>,
    /// Notified when the member calls from another address than before.
    moved: Notify,
}

#[derive(Clone, Default)]
struct Addresses {
    urls: Vec<String>,
    announced: Vec<SocketAddr>,
    answered: Option<Target>,
    /// The latest connection needed a callback, so a firewall may refuse all dials.
    is_called_back: bool,
}

/// A URL, and the way to a socket for it.
type Target = (String, Via);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Via {
    /// The URL's host, whose addresses aren't known.
    Url,
    Address(SocketAddr),
    Callback,
}

impl Locator {
    pub(super) fn new(caller: Caller, dial: Arc<dyn Dial>, timing: Timing) -> Self {
        Self {
            caller,
            dial,
            timing,
            known: Mutex::default(),
            moved: Notify::new(),
        }
    }

    pub(super) fn set_urls(&self, urls: Vec<String>) {
        self.known.lock().urls = urls;
    }

    pub(super) fn set_announced(&self, addresses: Vec<SocketAddr>) {
        let mut known = self.known.lock();
        if !known.announced.is_empty() && known.announced != addresses {
            self.moved.notify_one();
        }
        known.announced = addresses;
    }

    /// Leaves only the member's URLs, until it calls again.
    pub(super) fn forget_unlisted(&self) {
        let mut known = self.known.lock();
        (known.announced, known.answered) = (Vec::new(), None);
    }

    /// Ends when a request that is sent now counts as lost. That is sooner if the member has moved,
    /// because a host that has gone closes no connection.
    pub(super) async fn given_up(&self) {
        let moved = async { tokio::join!(self.moved.notified(), sleep(self.timing.lease())) };
        let _ = tokio::time::timeout(self.timing.member_lost(), moved).await;
    }

    /// Dials one target after the other without waiting for the earlier ones, until one answers or
    /// all have failed. The error is that of the first target.
    pub(super) async fn connect(&self) -> Result<Http2, Status> {
        let begun = Instant::now();
        let deadline = begun + self.timing.request();
        let mut due: BTreeMap<Target, Instant> = BTreeMap::new();
        let mut attempts = FuturesUnordered::new();
        let mut failure = Status::unavailable("no connection in time");
        while Instant::now() < deadline {
            // Names may be resolved, and the member may call, while other attempts hang.
            let (mut targets, now) = (self.targets(), Instant::now());
            if attempts.is_empty() || now >= begun + self.timing.callback() {
                targets.extend(targets.first().map(|(url, _)| (url.clone(), Via::Callback)));
            }
            let next = targets.iter().min_by_key(|it| due.get(*it));
            if attempts.is_empty() && next.is_none_or(|it| due.contains_key(it)) {
                break;
            }
            if let Some(target) = next.filter(|it| due.get(*it) <= Some(&now)).cloned() {
                due.insert(target.clone(), now + self.timing.dial_again());
                let is_first = target == targets[0];
                attempts.push(async move { (self.attempt(&target).await, target, is_first) });
            }
            match tokio::time::timeout(NEXT_URL_DELAY, attempts.next()).await {
                Ok(Some((Ok(connection), ..))) => return Ok(connection),
                Ok(Some((Err(error), target, is_first))) => {
                    due.insert(target, Instant::now() + 2 * REDIAL_INTERVAL);
                    if is_first {
                        failure = error;
                    }
                }
                Ok(None) | Err(_) => {}
            }
        }
        Err(failure)
    }

    /// Dials the target that has answered last. A proxy accepts the connection even if the member is
    /// gone, so the server has to identify itself.
    pub(super) async fn probe(&self) -> Presence {
        let known = self.known.lock().clone();
        let Some(target) = known.answered.filter(|_| !known.is_called_back) else {
            return Presence::Unknown;
        };
        let socket = match self.open(&target).await {
            Ok((socket, _)) => socket,
            Err(error) if is_closed(&error) => return Presence::Closed,
            Err(_) => return Presence::Unknown,
        };
        let identified = async {
            Http2::start(socket, false)
                .await?
                .identify(self.caller)
                .await
        };
        match identified.await {
            Ok(started_unix_nanos) => Presence::Answers { started_unix_nanos },
            Err(_) => Presence::Closed,
        }
    }

    /// Makes one attempt without a callback, if the latest connection has needed one.
    pub(super) async fn dial_if_called_back(&self) {
        let is_called_back = self.known.lock().is_called_back;
        if is_called_back && let Some(target) = self.targets().first() {
            // Only its success is recorded.
            let _ = tokio::time::timeout(self.timing.request(), self.attempt(target)).await;
        }
    }

    /// The targets in the order of preference. One may be listed twice.
    fn targets(&self) -> Vec<Target> {
        let known = self.known.lock().clone();
        let mut targets = Vec::new();
        for url in &known.urls {
            let resolved = self.dial.addresses(url);
            targets.extend(resolved.is_empty().then(|| (url.clone(), Via::Url)));
            targets.extend(
                resolved
                    .into_iter()
                    .map(|it| (url.clone(), Via::Address(it))),
            );
        }
        for address in known.announced {
            if !targets.iter().any(|(_, it)| *it == Via::Address(address)) {
                targets.extend(
                    known
                        .urls
                        .iter()
                        .map(|url| (url.clone(), Via::Address(address))),
                );
            }
        }
        targets.extend(known.answered);
        targets
    }

    async fn open(&self, (url, via): &Target) -> io::Result<Dialled> {
        let dialled = match *via {
            Via::Url => self.dial.dial_at(url, None),
            Via::Address(address) => self.dial.dial_at(url, Some(address)),
            Via::Callback => self.dial.called_back(url, self.caller.to),
        };
        dialled.await
    }

    async fn attempt(&self, target @ (url, via): &Target) -> Result<Http2, Status> {
        let (socket, reached) = self
            .open(target)
            .await
            .map_err(|it| Status::unavailable(it.to_string()))?;
        let is_resolved = match via {
            Via::Url => true,
            Via::Address(address) => self.dial.addresses(url).contains(address),
            Via::Callback => false,
        };
        let is_listed = is_resolved && self.known.lock().urls.contains(url);
        let mut connection = Http2::start(socket, is_listed).await?;
        if self.caller.to != 0 {
            let watcher = Watcher {
                caller: self.caller,
                dial: self.dial.clone(),
                timing: self.timing,
                address: reached,
            };
            connection = connection.watched(|it| watcher.run(it));
            connection.identify(self.caller).await?;
        }
        let mut known = self.known.lock();
        known.is_called_back = *via == Via::Callback;
        if !known.is_called_back {
            known.answered = Some((url.clone(), reached.map_or(Via::Url, Via::Address)));
        }
        Ok(connection)
    }
}

/// Whether a host has refused or ended a connection. A timeout, a missing route, and errors of DNS or
/// of certificates don't show that its process is gone.
fn is_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof
    )
}
