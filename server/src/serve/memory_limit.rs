//! Finds the memory limit, and follows a detected one while the member runs. Kubernetes can resize a
//! container in place.

use crate::{allocator, services::Services};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use sternpost_config::{Config, MemoryShares};
use sternpost_process::memory::available_bytes;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The host's limit at the start, unless a flag sets one.
static DETECTED: OnceLock<u64> = OnceLock::new();

/// Sets the limit in `config`, unless a flag has.
pub fn detect(config: &mut Config) {
    let detected = available_bytes().filter(|_| config.sternpost_memory_limit == 0);
    if let Some(bytes) = detected {
        config.sternpost_memory_limit = *DETECTED.get_or_init(|| bytes);
    }
    adopt(detected.unwrap_or(config.memory().limit));
}

/// Resizes the member's caches and pool whenever a detected limit changes.
pub async fn follow(services: Arc<Services>) {
    let Some(mut limit) = DETECTED.get().copied() else {
        return;
    };
    let mut last_read = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // A limit counts once it is read twice, because an unreadable file looks like no limit.
        let read = available_bytes();
        if let Some(bytes) = read.filter(|bytes| read == last_read && *bytes != limit) {
            limit = bytes;
            adopt(limit);
        }
        last_read = read;
        // Also without a change: a reduction takes several calls, and a snapshot resets the caches.
        let shares = MemoryShares::of(limit);
        services.member.resize_memory(shares);
        services.reader.pool.fit_into(shares.limit);
        services.writes.resize(shares.writes);
    }
}

fn adopt(bytes: u64) {
    let limit = MemoryShares::of(bytes).limit;
    tracing::info!(bytes = limit, "memory limit");
    if bytes < limit {
        tracing::warn!(
            available = bytes,
            minimum = limit,
            "the memory limit is below the minimum, so the kernel may kill this member: give it at least 128 MiB"
        );
    }
    allocator::fit_into(limit);
}
