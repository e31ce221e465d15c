//! Sends puts and linearizable gets to the members in turn, whether or not earlier ones have ended.

use super::history::{History, Method, Request};
use super::site::{Site, in_time, put_request};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_proto::etcdserverpb as pb;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tonic::{Code, Status};

/// A put and a get begin at this interval.
const INTERVAL: Duration = Duration::from_millis(200);
const SMALL_VALUE_BYTES: usize = 256;
/// One put in this many is large. It is a prime, so that each member gets its turn.
const LARGE_EVERY: usize = 29;
/// The pause before a get is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Members with their clients.
struct Routes {
    balanced: Vec<(usize, Client)>,
    probed: Option<(usize, Client)>,
}

pub struct Load {
    /// Dropping this ends the load.
    routes: watch::Sender<Routes>,
    history: Arc<Mutex<History>>,
    task: JoinHandle<()>,
}

impl Load {
    /// Starts with the member `first`.
    pub fn start(site: &Site, first: usize, large_value_bytes: usize) -> Self {
        let clients = site.running().into_iter().map(|it| (it, site.client(it)));
        let mut balanced: Vec<_> = clients.collect();
        balanced.rotate_left(first);
        let (routes, current) = watch::channel(Routes {
            balanced,
            probed: None,
        });
        let history = Arc::new(Mutex::new(History::begin()));
        let requests = send_all(current, Arc::clone(&history), large_value_bytes);
        Self {
            routes,
            history,
            task: site.runtime.spawn(requests),
        }
    }

    /// Sends no more load to a member. While it is down, that would fail with any server.
    pub fn avoid(&self, nth: usize) {
        self.routes
            .send_modify(|routes| routes.balanced.retain(|it| it.0 != nth));
    }

    /// Begins to send probes to a member, which show when it serves again.
    pub fn probe(&self, site: &Site, nth: usize) {
        self.routes
            .send_modify(|routes| routes.probed = Some((nth, site.client(nth))));
    }

    /// The requests that have ended so far.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no holder panics")
    }

    /// Waits for the open requests.
    pub fn finish(self, site: &Site) -> History {
        drop(self.routes);
        site.runtime.block_on(self.task).expect("no request panics");
        let history = Arc::into_inner(self.history).expect("all requests have ended");
        history.into_inner().expect("no holder panics")
    }
}

async fn send_all(
    routes: watch::Receiver<Routes>,
    history: Arc<Mutex<History>>,
    large_value_bytes: usize,
) {
    let (mut ticks, mut open) = (tokio::time::interval(INTERVAL), JoinSet::new());
    for key in (0..).take_while(|_| routes.has_changed().is_ok()) {
        ticks.tick().await;
        let is_large = key % LARGE_EVERY == LARGE_EVERY / 2;
        let bytes = if is_large {
            large_value_bytes
        } else {
            SMALL_VALUE_BYTES
        };
        let Routes { balanced, probed } = &*routes.borrow();
        let mut begin = |method, route: &(usize, Client)| {
            open.spawn(send(method, route.clone(), Arc::clone(&history)));
        };
        begin(Method::Put { key, bytes }, &balanced[key % balanced.len()]);
        begin(Method::Get, &balanced[(key + 1) % balanced.len()]);
        if let Some(route) = probed {
            begin(Method::Probe, route);
        }
    }
    open.join_all().await;
}

async fn send(method: Method, (member, mut client): (usize, Client), history: Arc<Mutex<History>>) {
    let begun = Instant::now();
    let header = match method {
        Method::Put { key, bytes } => {
            let put = client.kv.put(put_request(&key.to_string(), bytes));
            in_time(put).await.map(|it| it.header)
        }
        Method::Get => in_time(get_with_retries(client)).await.map(|it| it.header),
        Method::Probe => in_time(get(&mut client)).await.map(|it| it.header),
    };
    let revision = header.map(|it| it.expect("a response has a header").revision);
    let mut history = history.lock().expect("no holder panics");
    history.push(Request {
        method,
        member,
        begun,
        ended: Instant::now(),
        revision,
    });
}

/// etcd's client hides these errors of reads from its caller.
async fn get_with_retries(
    mut client: Client,
) -> Result<tonic::Response<pb::RangeResponse>, Status> {
    loop {
        match get(&mut client).await {
            Err(status) if status.code() == Code::Unavailable => {
                tokio::time::sleep(RETRY_PAUSE).await
            }
            answer => return answer,
        }
    }
}

async fn get(client: &mut Client) -> Result<tonic::Response<pb::RangeResponse>, Status> {
    let request = pb::RangeRequest {
        key: "0".into(),
        ..Default::default()
    };
    client.kv.range(request).await
}
