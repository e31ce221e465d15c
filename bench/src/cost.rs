//! What a piece of work costs a server, including the background work that follows it.

use crate::report::{Row, compare};
use std::time::{Duration, Instant};
use sternpost_conformance::{target::Target, usage};

/// A server is idle once it has used less than `IDLE_CPU_SECS` in this time.
const IDLE_WINDOW: Duration = Duration::from_millis(500);
const IDLE_CPU_SECS: f64 = 0.025;
const BACKGROUND_MAX: Duration = Duration::from_secs(1800);

/// The cost of a piece of work.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The server's CPU time until it is idle again.
    pub cpu_secs: f64,
    /// The time until the last response.
    pub secs: f64,
}

impl Cost {
    /// The cost on a server that was left out.
    pub const UNMEASURED: Self = Self {
        cpu_secs: f64::NAN,
        secs: f64::NAN,
    };

    /// Runs `work` against an idle server.
    pub async fn of(target: &Target, work: impl Future<Output = ()>) -> Self {
        Self::of_all(&[target.pid()], work).await
    }

    /// Runs `work` against several idle processes, and adds their CPU times.
    pub async fn of_all(pids: &[u32], work: impl Future<Output = ()>) -> Self {
        let cpu = || pids.iter().map(|pid| usage::cpu_secs(*pid)).sum::<f64>();
        let (cpu_before, begun) = (cpu(), Instant::now());
        work.await;
        let took = begun.elapsed();
        loop {
            let last = cpu();
            tokio::time::sleep(IDLE_WINDOW).await;
            if cpu() - last < IDLE_CPU_SECS * pids.len() as f64 {
                return Self {
                    cpu_secs: cpu() - cpu_before,
                    secs: took.as_secs_f64(),
                };
            }
            assert!(
                begun.elapsed() < took + BACKGROUND_MAX,
                "the server stays busy"
            );
        }
    }

    /// Compares this cost with etcd's.
    pub fn row(self, etcd: Self, name: &'static str, what: &str) -> Row {
        Row {
            name,
            load: what.to_owned(),
            cpu: compare(etcd.cpu_secs, self.cpu_secs, " s in all"),
            throughput: compare(etcd.secs, self.secs, " s"),
            ..Row::default()
        }
    }
}
