//! The promise of `docs/operating/storage.md`, over random sequences of what operators do:
//!
//! - A volume of twice the quota plus 512 MiB never fills, and data that fits the quota in etcd is
//!   accepted.
//! - Odd seeds lack the 512 MiB. Puts may then be refused early, until keys are deleted.
//! - If something else fills the volume, puts are refused, and deletions, compactions, a
//!   defragmentation and restarts still work.
//!
//! An etcd without a quota gets every accepted write. It says how much the data takes there, and must
//! end with the same hash. The test needs root to mount volumes.

mod load;
mod run;
mod steps;
mod volumes;

use rand::RngExt as _;
use run::Run;
use sternpost_conformance::seeds;

/// The steps after the first load.
const STEPS: usize = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_keep_the_promise() {
    for seed in seeds("1-2", "1-100") {
        println!("seed {seed}");
        let Some(mut run) = Run::start(seed).await else {
            return;
        };
        run.first_load().await;
        for _ in 0..STEPS {
            match run.rng.random_range(0..7) {
                0 => run.grow().await,
                1 => run.delete_and_compact().await,
                2 => run.defragment_and_compare().await,
                3 => run.kill_during_rewrites().await,
                4 if run.rng.random_bool(0.3) => run.fill_volumes_during_rewrites().await,
                4 => run.fill_volumes().await,
                5 if run.cluster.size() > 1 => run.catch_up_by_snapshot().await,
                _ => run.churn().await,
            }
            run.check_volumes().await;
        }
        run.take_the_way_out().await;
        run.finish().await;
    }
}
