//! The connections to other members. A member has one for each purpose, which all callers share and
//! which outlasts terms.
//!
//! `locate` finds the address at which a member answers, `http2` is one connection, and `receipts`
//! closes one that makes no progress.

mod http2;
mod locate;
mod receipts;
#[cfg(test)]
mod tests;

pub(super) use http2::{CONNECTION_WINDOW, STREAM_WINDOW};

use super::dial::Dial;
use crate::{
    peer::{
        transport::{Presence, Purpose, Route},
        wire::{caller::Caller, errors::REMOVED},
    },
    types::Timing,
};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use http2::Http2;
use hyper::{Request, Response, body::Incoming};
use locate::Locator;
use parking_lot::Mutex;
use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, sleep_until},
};
use tonic::{Status, body::Body};
use tower::Service;

/// The minimum time between two attempts to connect. It limits the handshakes with a member that
/// keeps refusing.
const REDIAL_INTERVAL: Duration = Duration::from_millis(50);

/// How often a member is dialled although it has opened the connections itself.
const REDIAL_AFTER_CALLBACK: Duration = Duration::from_secs(3);

/// How often a standing connection is checked, or opened again.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// All connections that are in use. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Links(Arc<Mutex<Vec<Weak<Link>>>>);

/// A connection to a member, for any gRPC service of the peer port. It connects on first use, and
/// reconnects as needed. Cheap to clone.
#[derive(Clone)]
pub struct MemberConnection(Arc<Link>);

struct Link {
    locator: Arc<Locator>,
    purpose: Purpose,
    runtime: Handle,
    /// The latest attempt to connect, and when it began.
    latest: Mutex<Option<(Connecting, Instant)>>,
}

type Connecting = Shared<BoxFuture<'static, Result<Http2, Status>>>;

impl Links {
    /// The connection for a route, whose URLs replace the member's earlier ones. A new connection
    /// runs on the runtime of the caller.
    pub(super) fn get(
        &self,
        route: Route,
        dial: &Arc<dyn Dial>,
        timing: Timing,
    ) -> MemberConnection {
        let mut all = self.0.lock();
        all.retain(|link| link.strong_count() > 0);
        let known = links_of(&all, route.caller);
        let locator = match known.first() {
            Some(link) => link.locator.clone(),
            None => Arc::new(Locator::new(route.caller, dial.clone(), timing)),
        };
        locator.set_urls(route.urls);
        if let Some(link) = known.into_iter().find(|it| it.purpose == route.purpose) {
            return MemberConnection(link);
        }
        let link = Arc::new(Link {
            locator,
            purpose: route.purpose,
            runtime: Handle::current(),
            latest: Mutex::new(None),
        });
        // Without an ID, two routes may lead to different members.
        if route.caller.to != 0 {
            all.push(Arc::downgrade(&link));
        }
        MemberConnection(link)
    }

    /// Records the addresses from which the member `caller.to` calls this one.
    pub(super) fn note_addresses(&self, caller: Caller, addresses: Vec<SocketAddr>) {
        if let Some(link) = links_of(&self.0.lock(), caller).first() {
            link.locator.set_announced(addresses);
        }
    }

    /// Finds out whether a process of the member `caller.to` still runs. An open connection is asked
    /// first, because a firewall may refuse only new ones.
    pub(super) fn probe(&self, caller: Caller) -> impl Future<Output = Presence> + use<> {
        let mut links = links_of(&self.0.lock(), caller).into_iter();
        let control = links.find(|link| link.purpose == Purpose::Control);
        async move {
            let Some(control) = control else {
                return Presence::Unknown;
            };
            if let Some(connection) = control.connection()
                && let Ok(started_unix_nanos) = connection.identify(caller).await
            {
                return Presence::Answers { started_unix_nanos };
            }
            control.locator.probe().await
        }
    }

    /// Keeps connections to one member open, and closes all of them when the member is silent. Only
    /// `control` is checked, because on the others a check would queue behind data.
    pub(super) async fn keep(self, control: MemberConnection, others: [MemberConnection; 2]) {
        let locator = &control.0.locator;
        loop {
            if let Ok(connection) = control.0.connect().await {
                others.iter().for_each(|other| drop(other.0.connect()));
                let links = || links_of(&self.0.lock(), locator.caller).into_iter();
                tokio::select! {
                    biased;
                    answer = connection.identify(locator.caller) => {
                        // Behind a proxy, a connection can outlast its member.
                        if answer.is_err() && !connection.is_closed() {
                            links().for_each(|link| drop(link.detach()));
                        }
                    }
                    () = locator.given_up() => {
                        links().filter_map(|link| link.detach()).for_each(Http2::close);
                        continue;
                    }
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

fn links_of(all: &[Weak<Link>], caller: Caller) -> Vec<Arc<Link>> {
    let links = all.iter().filter_map(Weak::upgrade);
    links.filter(|it| it.locator.caller == caller).collect()
}

impl MemberConnection {
    /// Keeps trying to dial a member that could be reached only by callback, so that its port counts as
    /// evidence again once a firewall has been opened.
    pub(super) fn redial(&self) -> impl Future<Output = ()> + use<> {
        let locator = self.0.locator.clone();
        async move {
            loop {
                sleep(REDIAL_AFTER_CALLBACK).await;
                locator.dial_if_called_back().await;
            }
        }
    }
}

impl Link {
    /// Returns the open connection, or an attempt that goes on even if the result is dropped.
    fn connect(&self) -> Connecting {
        let mut latest = self.latest.lock();
        let is_open = |result: &Result<Http2, _>| result.as_ref().is_ok_and(|it| !it.is_closed());
        let pause = match &*latest {
            Some((attempt, _)) if attempt.peek().is_none_or(is_open) => return attempt.clone(),
            Some((_, begun)) => Some(*begun + REDIAL_INTERVAL).filter(|it| *it > Instant::now()),
            None => None,
        };
        let locator = self.locator.clone();
        let task = self.runtime.spawn(async move {
            if let Some(until) = pause {
                sleep_until(until).await;
            }
            locator.connect().await
        });
        let stopped = |_| Err(Status::unavailable("this member is stopping"));
        let attempt = task.map(move |it| it.unwrap_or_else(stopped));
        let attempt = attempt.boxed().shared();
        // `peek` sees the result only after a task has waited for it.
        self.runtime.spawn(attempt.clone());
        *latest = Some((attempt.clone(), pause.unwrap_or_else(Instant::now)));
        attempt
    }

    /// The result of the latest attempt to connect, which may have been closed since.
    fn connection(&self) -> Option<Http2> {
        self.latest.lock().as_ref()?.0.peek()?.clone().ok()
    }

    /// Makes the next call connect again, and returns the present connection.
    fn detach(&self) -> Option<Http2> {
        let (attempt, _) = self.latest.lock().take_if(|it| it.0.peek().is_some())?;
        attempt.peek()?.clone().ok()
    }
}

impl Service<Request<Body>> for MemberConnection {
    type Response = Response<Incoming>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Incoming>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (connecting, locator) = (self.0.connect(), self.0.locator.clone());
        Box::pin(async move {
            let connection = connecting.await?;
            let response = connection.clone().send(request).await?;
            // Any copy of the member can announce an address, and force a new cluster there.
            if !connection.is_listed && response.headers().contains_key(REMOVED) {
                locator.forget_unlisted();
                connection.close();
                return Err(Status::unavailable(
                    "a copy of the member at an unlisted address has left the cluster",
                ));
            }
            Ok(response)
        })
    }
}
