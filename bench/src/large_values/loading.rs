//! Clients that load large values, at a fixed rate or as fast as the server responds.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use crate::open_loop::due;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;
use sternpost_conformance::client::Client;
use sternpost_conformance::target::Target;
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;

/// Number of loading clients. Each has its own connection and sends one put at a time.
pub(super) const LOADERS: usize = 8;
/// Size of a pool of random bytes. Values are slices of the pool, so creating them costs nothing.
const POOL_BYTES: usize = 16 << 20;

/// Niceness of the loading thread. The thread simulates clients on other machines, so it must not
/// take CPU time from the server and the measured clients.
const LOADING_NICE: libc::c_int = 10;

/// Clients that send puts from a background thread until [`finish`](Self::finish) is called.
pub(super) struct Loading {
    shared: Arc<LoaderState>,
    thread: JoinHandle<()>,
}

struct LoaderState {
    started: Instant,
    /// Puts per second of all clients together. Without a rate, each client sends its next put as
    /// soon as the previous one is answered.
    rate: Option<u64>,
    stop: AtomicBool,
    next: AtomicU64,
    bytes: AtomicU64,
}

impl Loading {
    /// Starts to put values of `bytes` bytes. The clients send `rate` puts per second, or as many
    /// as possible if `rate` is `None`.
    pub(super) fn start(target: &Target, bytes: usize, rate: Option<u64>) -> Self {
        let shared = Arc::new(LoaderState {
            started: Instant::now(),
            rate,
            stop: AtomicBool::new(false),
            next: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        });
        let (endpoint, sharing) = (target.endpoint().to_owned(), Arc::clone(&shared));
        let thread = std::thread::spawn(move || {
            // SAFETY: the calls take and return only integers; an id of 0 selects the calling
            // thread.
            let done = unsafe {
                let now = libc::getpriority(libc::PRIO_PROCESS, 0);
                libc::setpriority(libc::PRIO_PROCESS, 0, now + LOADING_NICE)
            };
            assert_eq!(done, 0, "a thread can lower its own priority");
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime starts");
            runtime.block_on(load(&endpoint, bytes, &sharing));
        });
        Self { shared, thread }
    }

    /// Total size of the values of all acknowledged puts, in MiB.
    #[allow(clippy::cast_precision_loss)]
    pub(super) fn mib(&self) -> f64 {
        self.shared.bytes.load(Ordering::Relaxed) as f64 / f64::from(1 << 20)
    }

    /// Stops the clients after their current puts.
    pub(super) fn finish(self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no put fails");
    }
}

async fn load(endpoint: &str, bytes: usize, shared: &Arc<LoaderState>) {
    let pool = Content {
        kind: Values::Random,
        bytes: POOL_BYTES + bytes,
        seed: 12,
    };
    let pool = Bytes::from(pool.value(0));
    let mut loaders = Vec::new();
    for _ in 0..LOADERS {
        let client = Client::connect(endpoint).await;
        let pool = pool.clone();
        loaders.push(tokio::spawn(put_all(
            client,
            pool,
            bytes,
            Arc::clone(shared),
        )));
    }
    for loader in loaders {
        loader.await.expect("no put fails");
    }
}

async fn put_all(mut client: Client, pool: Bytes, bytes: usize, shared: Arc<LoaderState>) {
    while !shared.stop.load(Ordering::Relaxed) {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if let Some(rate) = shared.rate {
            tokio::time::sleep_until(due(shared.started, rate, number).into()).await;
        }
        let at = usize::try_from(number).expect("a small number") * 4099 % POOL_BYTES;
        let request = pb::PutRequest {
            key: format!("large-{number:010}").into(),
            value: pool.slice(at..at + bytes),
            ..Default::default()
        };
        let answer = client.kv.put(request).await;
        answer.expect("a put is answered");
        shared.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}
