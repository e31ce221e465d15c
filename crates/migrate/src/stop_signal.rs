//! Counts the signals SIGINT and SIGTERM, which ask a migration to finish.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    thread,
};
use tokio::{
    runtime::Builder,
    signal::unix::{Signal, SignalKind, signal},
};

/// The process exits immediately after this many signals.
const SIGNALS_MAX: u32 = 3;

/// The number of stop signals received so far.
#[derive(Clone, Debug, Default)]
pub struct StopSignal(Arc<AtomicU32>);

impl StopSignal {
    /// Starts counting signals. `is_ready` returns whether the migration's copy has caught up and
    /// can be finished. A signal that arrives before then makes the process exit at once.
    pub fn by_signals(is_ready: impl Fn() -> bool + Send + 'static) -> io::Result<Self> {
        let stop = Self::default();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let signals = {
            let _guard = runtime.enter();
            [
                signal(SignalKind::interrupt())?,
                signal(SignalKind::terminate())?,
            ]
        };
        let counted = stop.clone();
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || runtime.block_on(counted.count(signals, is_ready)))?;
        Ok(stop)
    }

    async fn count(&self, signals: [Signal; 2], is_ready: impl Fn() -> bool) {
        let [mut interrupt, mut terminate] = signals;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            let received = self.0.fetch_add(1, Ordering::Relaxed) + 1;
            if !is_ready() || received >= SIGNALS_MAX {
                eprintln!("Error: stopped: the copy is incomplete");
                std::process::exit(1);
            }
        }
    }

    /// The number of signals.
    pub fn received(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}
