//! Scrub: re-reads the log and the store at a limited rate to detect corruption before the data is
//! needed.

use super::{ReadClass, Reader};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

/// The interval between steps. Each step reads `--sternpost-scrub-rate` bytes.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a step, as a multiple of the step's duration. The pause limits the load on a
/// slow disk.
const PAUSE_FACTOR: u32 = 20;
/// The minimum time between the starts of two scrubs.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

const ADVICE: &str = "the data read differs from what was written. Replace this member soon: etcdctl member remove, \
     then member add with an empty data directory on another disk";

/// Scrubs repeatedly until the server stops.
pub async fn run(reader: Arc<Reader>) {
    let member = &reader.member;
    let step_bytes = member.config.sternpost_scrub_rate;
    if step_bytes == 0 {
        return;
    }
    let metrics = &member.metrics.mvcc;
    let mut scrubber = member.node.scrubber();
    let mut ticks = interval(STEP_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let begun = Instant::now();
        metrics.scrub_started();
        loop {
            ticks.tick().await;
            if member.node.stuck().is_some() {
                continue;
            }
            let step = move || {
                let read = scrubber.step(step_bytes);
                (scrubber, read)
            };
            let started = Instant::now();
            let Ok((back, read)) = reader.pool.run(ReadClass::Hashes, step).await else {
                return;
            };
            scrubber = back;
            sleep(started.elapsed() * PAUSE_FACTOR).await;
            match read {
                Ok(Some(read)) => metrics.scrubbed(i64::try_from(read).unwrap_or(i64::MAX)),
                Ok(None) => break,
                Err(error) => {
                    metrics.scrub_found_damage();
                    tracing::error!(error, "corrupt data on disk: {ADVICE}");
                }
            }
        }
        metrics.scrub_completed();
        sleep_until(begun + SCRUB_INTERVAL).await;
    }
}
