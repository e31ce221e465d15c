//! Provides the current TLS configuration for each handshake, and reloads changed files.
//!
//! A dedicated thread checks the files, so that a file system that doesn't respond delays a
//! handshake only briefly and blocks no other work. The thread sleeps while there are no
//! handshakes.

use super::{
    settings::{Settings, Side},
    state::{Files, State},
    suites::Suites,
};
use parking_lot::Mutex;
use prometheus::{IntGauge, Opts};
use std::{
    sync::{
        Arc,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};
use tokio::{sync::oneshot, time::timeout};

/// How long a handshake waits for the check of the files. After that it uses the last valid
/// configuration.
const LOOK_MAX: Duration = Duration::from_millis(500);
/// Maximum number of handshakes that wait for a check. One check serves all of them.
const WAITING_MAX: usize = 1024;

/// The TLS files and configuration for clients or for members.
pub struct TlsReloader {
    shared: Arc<Shared>,
    /// Gauge for the certificate's expiry time; `None` without a certificate.
    pub expires: Option<IntGauge>,
    /// Requests for a check; `None` if no files are configured.
    looks: Option<SyncSender<oneshot::Sender<()>>>,
}

struct Shared {
    newest: Mutex<Arc<State>>,
    /// When the check in progress started.
    looking: Mutex<Option<Instant>>,
}

impl Shared {
    /// Whether the running check takes so long that handshakes no longer wait for it.
    fn is_stuck(&self) -> bool {
        let since = *self.looking.lock();
        since.is_some_and(|since| since.elapsed() > LOOK_MAX)
    }
}

impl TlsReloader {
    /// Reads the files for the first time. Invalid files are an error.
    pub fn open(settings: Settings, suites: Suites) -> Result<Self, String> {
        let side = settings.side;
        let files = Files::open(settings, suites)?;
        let state = files.state();
        let expires = state.expires().map(|at| end_of(side, at));
        let shared = Arc::new(Shared {
            newest: Mutex::new(Arc::new(state)),
            looking: Mutex::new(None),
        });
        let mut looks = None;
        if files.are_there() {
            let (sender, asked) = sync_channel(WAITING_MAX);
            let (shared, expires) = (shared.clone(), expires.clone());
            thread::Builder::new()
                .name("certificates".to_owned())
                .spawn(move || look(files, &asked, &shared, expires.as_ref()))
                .map_err(|error| format!("can't start the TLS thread: {error}"))?;
            looks = Some(sender);
        }
        Ok(Self {
            shared,
            expires,
            looks,
        })
    }

    /// Requests a new check of the files, waits for it, and returns the current configuration.
    pub async fn current(&self) -> Arc<State> {
        let (done, looked) = oneshot::channel();
        if let Some(looks) = &self.looks
            && !self.shared.is_stuck()
            && looks.try_send(done).is_ok()
            && timeout(LOOK_MAX, looked).await.is_err()
        {
            tracing::warn!(
                "TLS files could not be checked in time; new connections use the previous certificates"
            );
        }
        self.shared.newest.lock().clone()
    }
}

/// Creates the gauge for the expiry time of the certificate in use. It changes when a renewed
/// certificate is loaded.
fn end_of(side: Side, at: i64) -> IntGauge {
    let help = "When the certificate in use expires, in seconds since 1970.";
    let side = match side {
        Side::Clients => "client",
        Side::Members => "peer",
    };
    let options = Opts::new("sternpost_tls_certificate_expiry_timestamp_seconds", help);
    let gauge = IntGauge::with_opts(options.const_label("side", side));
    let gauge = gauge.expect("its name and label are well-formed");
    gauge.set(at);
    gauge
}

/// Checks the files on request, until all senders are dropped.
fn look(
    mut files: Files,
    asked: &Receiver<oneshot::Sender<()>>,
    shared: &Shared,
    expires: Option<&IntGauge>,
) {
    // Generating the first random bytes in a process takes 100 ms. Generate them here, so that the
    // first handshake doesn't block its thread.
    let _ = aws_lc_rs::rand::fill(&mut [0]);
    while let Ok(first) = asked.recv() {
        *shared.looking.lock() = Some(Instant::now());
        let others = asked.try_iter().take(WAITING_MAX);
        let waiting: Vec<_> = std::iter::once(first).chain(others).collect();
        if files.look() {
            let state = Arc::new(files.state());
            if let (Some(gauge), Some(at)) = (expires, state.expires()) {
                gauge.set(at);
            }
            *shared.newest.lock() = state;
        }
        *shared.looking.lock() = None;
        for done in waiting {
            // Sending fails if the handshake has stopped waiting.
            let _ = done.send(());
        }
    }
}
