//! Collects usage statistics continuously (`--sternpost-usage`). It runs a throttled census (a
//! count of keys, revisions and bytes by prefix) in the background, and counts the traffic by
//! prefix and by client.

use crate::{
    census::{UsageScan, changes},
    clients::{ClientMeter, Clients, FindUser},
    frequent::FrequentPrefixes,
    gauges::Gauges,
};
use parking_lot::Mutex;
use prometheus::GaugeVec;
use std::{
    mem::take,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_proto::{
    etcdserverpb::{TxnRequest, request_op::Request},
    sternpostpb::{ClientUsage, UsageResponse},
};
use sternpost_storage::{ReadError, ReadHandle, Revision};

/// The pause after a census step, as a multiple of the step's duration. This limits the census to
/// 0.5 % of a core. At 1 %, steps would delay enough requests to raise the p99 latency.
const PAUSE_FACTOR: u32 = 200;
/// The pause between the end of one census and the start of the next.
const CENSUS_PAUSE: Duration = Duration::from_secs(30);
/// Rates are measured over this time.
const WINDOW: Duration = Duration::from_secs(5);
/// How often new writes are read from the store and counted. The interval is short, so that the
/// writes are still in memory when they are read.
const TICK: Duration = Duration::from_millis(200);

/// The traffic of the last complete window.
#[derive(Default)]
struct Window {
    length: Duration,
    writes: FrequentPrefixes,
    reads: FrequentPrefixes,
}

/// The usage statistics of a member.
#[derive(Default)]
pub struct Usage {
    census: Mutex<Option<UsageResponse>>,
    reads: Mutex<FrequentPrefixes>,
    window: Mutex<Window>,
    clients: Arc<Clients>,
    gauges: Gauges,
}

impl Usage {
    /// The metrics to register. [`Usage::update_gauges`] sets them.
    pub fn gauges(&self) -> impl Iterator<Item = &GaugeVec> {
        self.gauges.prefixes.iter().chain(&self.gauges.clients)
    }

    /// Sets the metrics, before a scrape.
    pub fn update_gauges(&self) {
        self.gauges
            .show(&self.with_traffic(self.census().unwrap_or_default()));
    }

    /// Counts a range request that begins at this key.
    pub fn read(&self, key: &[u8]) {
        self.reads.lock().add(key, 1);
    }

    /// Counts the range requests in the success branch of a read-only transaction.
    pub fn read_txn(&self, txn: &TxnRequest) {
        for operation in &txn.success {
            if let Some(Request::RequestRange(range)) = &operation.request {
                self.read(&range.key);
            }
        }
    }

    /// The totals of all clients.
    pub fn clients(&self) -> Vec<ClientUsage> {
        self.clients.list()
    }

    /// Starts metering a call.
    pub fn meter(&self, address: Option<IpAddr>, user: FindUser) -> Arc<ClientMeter> {
        Arc::new(ClientMeter::new(self.clients.clone(), address, user))
    }

    /// The last census, if one is complete.
    pub fn census(&self) -> Option<UsageResponse> {
        self.census.lock().clone()
    }

    /// The size of the current keys and values of a prefix, if the last census lists it.
    pub fn bytes_of(&self, prefix: &[u8]) -> Option<u64> {
        let census = self.census.lock();
        let prefixes = &census.as_ref()?.prefixes;
        prefixes
            .iter()
            .find(|it| it.prefix == prefix)
            .map(|it| it.bytes)
    }

    /// Stores a census result, unless a newer one is already stored.
    pub fn keep(&self, census: UsageResponse) {
        let mut kept = self.census.lock();
        if kept
            .as_ref()
            .is_none_or(|kept| kept.revision <= census.revision)
        {
            *kept = Some(census);
        }
    }

    /// Adds the request rates and the per-client statistics to a census result.
    pub fn with_traffic(&self, mut census: UsageResponse) -> UsageResponse {
        let window = self.window.lock();
        for it in &mut census.prefixes {
            (it.writes, it.reads) = (
                window.writes.count(&it.prefix),
                window.reads.count(&it.prefix),
            );
        }
        census.window_millis = window.length.as_millis() as u64;
        census.clients = self.clients.list();
        census
    }

    /// Runs censuses and counts writes on the calling thread, until the member stops or a read
    /// fails.
    pub fn run(&self, store: &ReadHandle, stops: impl Fn() -> bool) -> Result<(), ReadError> {
        let (mut census, mut step_at) = (None, Instant::now());
        let (mut writes, mut window_begun) = (FrequentPrefixes::default(), Instant::now());
        let mut next = Revision::new(store.view().revision() + 1, 0);
        while !stops() {
            let view = store.view();
            let rest = changes(&view, next, view.revision(), |key, _| writes.add(key, 1))?;
            next = rest.unwrap_or(Revision::new(view.revision() + 1, 0));
            if window_begun.elapsed() >= WINDOW {
                let reads = take(&mut *self.reads.lock());
                *self.window.lock() = Window {
                    length: window_begun.elapsed(),
                    writes: take(&mut writes),
                    reads,
                };
                window_begun = Instant::now();
                self.clients.trim();
            }
            let now = Instant::now();
            if now >= step_at {
                let result = census
                    .get_or_insert_with(|| UsageScan::begin(&view))
                    .step(&view)?;
                // Cap the pause: a step may be slow only because the thread was descheduled.
                step_at = now + (now.elapsed() * PAUSE_FACTOR).min(WINDOW);
                if let Some(result) = result {
                    self.keep(result);
                    (census, step_at) = (None, now + CENSUS_PAUSE);
                }
            }
            drop(view);
            if rest.is_none() {
                std::thread::park_timeout(
                    step_at.saturating_duration_since(Instant::now()).min(TICK),
                );
            }
        }
        Ok(())
    }
}
