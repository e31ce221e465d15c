//! Runs the loads of a case on one server, next to a calm client.

use super::client::Tenant;
use super::draw::Case;
use super::load::Load;
use futures_util::future::try_join_all;
use std::time::{Duration, Instant};
use std::{fmt, thread};
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::Sampler;
use sternpost_conformance::volume::syncs::SlowSyncs;
use sternpost_conformance::{process, skip, wait};
use tokio::time::sleep;

const LOAD_LIMIT: Duration = Duration::from_secs(120);
const VISIT_INTERVAL: Duration = Duration::from_millis(500);

pub struct Outcome {
    /// The first error of any client.
    pub result: Result<(), String>,
    pub has_died: bool,
    pub log_tail: String,
    peak_mib: f64,
    took: Duration,
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        let verdict = match &self.result {
            Ok(()) => "served",
            Err(error) => error,
        };
        write!(
            out,
            "{:.0} MiB, {:.1?}, {verdict}",
            self.peak_mib, self.took
        )
    }
}

/// Reports a skip if not.
pub fn has_slow_disks() -> bool {
    let disk = SlowSyncs::default().attach(|| ());
    disk.map_err(|why| skip(&format!("seccomp: {why}"))).is_ok()
}

/// In a cgroup, the server has to find its limit. Without cgroups, it is told the limit, and counts
/// as killed if its private memory exceeds that.
pub fn run(kind: Kind, case: &Case) -> Outcome {
    process::raise_descriptors();
    let group = Group::create(&[Limit::Memory((case.limit_mib as u64) << 20)]);
    let launcher = match &group {
        Ok(group) => group.launcher(),
        Err(why) => {
            skip(&format!("no cgroup, so the memory is only sampled: {why}"));
            vec![
                "env".to_owned(),
                format!("ETCD_STERNPOST_MEMORY_LIMIT={}MiB", case.limit_mib),
            ]
        }
    };
    let target = start_on_slow_disk(Plan::new(kind).under(&launcher), case.syncs);
    let (memory, started) = (Sampler::anonymous(target.pid()), Instant::now());
    let result = serve(target.endpoint(), &case.loads);
    let peak_mib = memory.take_peak_mib();
    let is_killed = group
        .as_ref()
        .map_or(peak_mib > case.limit_mib as f64, Group::has_killed);
    let has_died = is_killed || target.has_ended();
    Outcome {
        result: if has_died {
            Err("died".to_owned())
        } else {
            result
        },
        has_died,
        log_tail: target.log_tail(),
        peak_mib,
        took: started.elapsed(),
    }
}

pub fn start_on_slow_disk(plan: Plan, syncs: Duration) -> Target {
    let disk = SlowSyncs::default();
    let starting = disk.attach(|| thread::spawn(|| plan.start()));
    let target = starting
        .expect("there is seccomp")
        .join()
        .expect("the server starts");
    disk.set_delay(syncs);
    target
}

/// Returns when all loads are complete, or at the first error.
pub fn serve(endpoint: &str, loads: &[Load]) -> Result<(), String> {
    wait::block_on(|| async {
        let loads = loads.iter().enumerate().map(async |(nth, load)| {
            let result = load
                .run(&Tenant::new(endpoint, &format!("load-{nth}")))
                .await;
            result.map_err(|error| format!("load {nth}: {error}"))
        });
        let calm = async {
            let tenant = Tenant::new(endpoint, "calm");
            loop {
                if let Err(error) = tenant.visit().await {
                    return error.to_string();
                }
                sleep(VISIT_INTERVAL).await;
            }
        };
        tokio::select! {
            result = try_join_all(loads) => result.map(drop),
            error = calm => Err(error),
            () = sleep(LOAD_LIMIT) => Err("the loads timed out".to_owned()),
        }
    })
}
