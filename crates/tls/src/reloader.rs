//! Provides the current TLS configuration for each handshake, and reloads changed files.
//!
//! A dedicated thread checks the files. If the file system doesn't respond, a handshake is
//! therefore delayed only briefly, and no other work is blocked. Unless there is a revocation
//! list, the thread sleeps while there are no handshakes and no scrapes.

use super::{
    connections::Connections,
    settings::Settings,
    state::{Files, HandshakeConfig},
    suites::Suites,
};
use anyhow::anyhow;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};
use tokio::{sync::oneshot, time::timeout};

/// How long a handshake waits for the check of the files. After that it uses the last valid
/// configuration.
const RELOAD_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of handshakes that wait for a check. One check serves all of them.
const WAITING_MAX: usize = 1024;
/// A new revocation list applies to open connections within this time.
const REVOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// The TLS files and configuration for clients or for members.
pub struct TlsReloader {
    shared: Arc<ReloaderState>,
    /// Requests for a check; `None` if no files are configured.
    requests: Option<SyncSender<oneshot::Sender<()>>>,
}

struct ReloaderState {
    newest: Mutex<Arc<HandshakeConfig>>,
    connections: Connections,
    /// When the check in progress started.
    busy_since: Mutex<Option<Instant>>,
}

impl ReloaderState {
    /// Whether the running check takes so long that handshakes no longer wait for it.
    fn is_stuck(&self) -> bool {
        let since = *self.busy_since.lock();
        since.is_some_and(|since| since.elapsed() > RELOAD_TIMEOUT)
    }
}

impl TlsReloader {
    /// Reads the files for the first time. Invalid files are an error.
    pub fn open(settings: Settings, suites: Suites) -> anyhow::Result<Self> {
        let files = Files::open(settings, suites)?;
        let state = files.state();
        let shared = Arc::new(ReloaderState {
            newest: Mutex::new(Arc::new(state)),
            connections: Connections::default(),
            busy_since: Mutex::new(None),
        });
        let mut requests = None;
        if files.has_any() {
            let (sender, receiver) = sync_channel(WAITING_MAX);
            let shared = shared.clone();
            thread::Builder::new()
                .name("certificates".to_owned())
                .spawn(move || reload(files, &receiver, &shared))
                .map_err(|error| anyhow!("can't start the TLS thread: {error}"))?;
            requests = Some(sender);
        }
        Ok(Self { shared, requests })
    }

    /// The open connections that a revocation list can end.
    pub(crate) fn connections(&self) -> &Connections {
        &self.shared.connections
    }

    /// Requests a check of the files, and returns the current configuration without waiting for it.
    pub fn check_soon(&self) -> Arc<HandshakeConfig> {
        if let Some(requests) = &self.requests {
            // If the queue is full, a check is due anyway.
            let _ = requests.try_send(oneshot::channel().0);
        }
        self.shared.newest.lock().clone()
    }

    /// Requests a new check of the files, waits for it, and returns the current configuration.
    pub async fn current(&self) -> Arc<HandshakeConfig> {
        let (done, reloaded) = oneshot::channel();
        if let Some(requests) = &self.requests
            && !self.shared.is_stuck()
            && requests.try_send(done).is_ok()
            && timeout(RELOAD_TIMEOUT, reloaded).await.is_err()
        {
            tracing::warn!(
                "TLS files could not be checked in time; new connections use the previous certificates"
            );
        }
        self.shared.newest.lock().clone()
    }
}

/// Checks the files on request, until all senders are dropped.
fn reload(mut files: Files, receiver: &Receiver<oneshot::Sender<()>>, shared: &ReloaderState) {
    // Generating the first random bytes in a process takes 100 ms. Generate them here, so that this
    // delay doesn't block the thread of the first handshake.
    let _ = aws_lc_rs::rand::fill(&mut [0]);
    let pause = files
        .revoked()
        .map_or(Duration::MAX, |_| REVOCATION_INTERVAL);
    loop {
        let first = match receiver.recv_timeout(pause) {
            Err(RecvTimeoutError::Disconnected) => return,
            first => first.ok(),
        };
        *shared.busy_since.lock() = Some(Instant::now());
        let others = receiver.try_iter().take(WAITING_MAX);
        let waiting: Vec<_> = first.into_iter().chain(others).collect();
        if files.reload() {
            let state = Arc::new(files.state());
            *shared.newest.lock() = state;
        }
        *shared.busy_since.lock() = None;
        for done in waiting {
            // Sending fails if the handshake has stopped waiting.
            let _ = done.send(());
        }
        if let Some(list) = files.revoked() {
            shared.connections.revoke(list);
        }
    }
}
