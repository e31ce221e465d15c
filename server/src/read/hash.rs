//! Computes HashKV for clients and for other members.

use super::{ReadClass, Reader, throttle::Throttle};
use crate::error::ApiError;
use std::{sync::Arc, time::Instant};
use sternpost_storage::{HashKv, ReadError, ReadView};

/// The number of rows hashed in one step. A step takes about a millisecond.
pub const HASH_STEP_ROWS: usize = 1024;

impl Reader {
    /// Hashes the history up to `revision`; 0 stands for the newest revision. The work is throttled
    /// while there are writes.
    pub async fn hash_kv(self: &Arc<Self>, revision: i64) -> Result<HashKv, ApiError> {
        let view = self.member.node.reads().view();
        self.hash_view(view, revision).await
    }

    /// Hashes the history of a view.
    pub async fn hash_view(
        self: &Arc<Self>,
        view: Arc<ReadView>,
        revision: i64,
    ) -> Result<HashKv, ApiError> {
        let started = Instant::now();
        let reader = self.clone();
        let hashed = move || -> Result<HashKv, ReadError> {
            let mut throttle = Throttle::new(&reader);
            let mut task = view.hash_kv(revision)?;
            loop {
                if let Some(hash) = task.step(HASH_STEP_ROWS)? {
                    return Ok(hash);
                }
                throttle.pause();
            }
        };
        let hash = self.pool.run(ReadClass::Hashes, hashed).await??;
        let durations = &self.member.metrics.mvcc.hash_rev_duration;
        durations.observe(started.elapsed().as_secs_f64());
        Ok(hash)
    }
}
