//! Finds the memory limit, and follows a detected one while the member runs. Kubernetes can resize a
//! container in place. Also shrinks the pool by the memory that the lasting state takes.

use crate::{allocator, member::Member, services::Services, write::memory::LEASE_BYTES};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use sternpost_config::{Config, MemoryShares};
use sternpost_process::memory::available_bytes;
use tokio::task::spawn_blocking;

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

/// Keeps the member's shares in line with a detected limit, and with the lasting state.
pub async fn follow(services: Arc<Services>) {
    let mut limit = services.member.config.sternpost_memory_limit;
    let (mut shares, mut last_read) = (services.member.memory_shares(), None);
    loop {
        let member = services.member.clone();
        let Ok(lasting_bytes) = spawn_blocking(move || measure_lasting(&member)).await else {
            return;
        };
        // Also without a change: a reduction takes several calls, and a snapshot resets the caches.
        services.member.resize_memory(shares, lasting_bytes);
        services.reader.pool.fit_into(shares.limit);
        services.writes.resize(shares.writes);
        tokio::time::sleep(CHECK_INTERVAL).await;
        // A limit counts once it is read twice, because an unreadable file looks like no limit.
        let read = DETECTED.get().and_then(|_| available_bytes());
        if let Some(bytes) = read.filter(|bytes| read == last_read && *bytes != limit) {
            (limit, shares) = (bytes, MemoryShares::of(bytes));
            adopt(limit);
        }
        last_read = read;
    }
}

/// Updates the metrics of the lasting state, and returns its memory. What the store can't read counts
/// as nothing: the requests that need it report the fault.
fn measure_lasting(member: &Member) -> u64 {
    let reads = member.node.reads();
    let view = reads.view();
    let auth = view.auth();
    let parts = [
        ("leases", view.lease_count().unwrap_or(0) * LEASE_BYTES),
        ("users", auth.memory_bytes() + auth.cache_bytes()),
        ("long_keys", reads.file_key_bytes().unwrap_or(0)),
        ("tokens", member.tokens.memory_bytes() as u64),
        ("backup_backlog", reads.journal().memory_bytes() as u64),
    ];
    for (part, bytes) in parts {
        let gauge = member.metrics.server.memory.with_label_values(&[part]);
        gauge.set(bytes.cast_signed());
    }
    parts.iter().map(|(_, bytes)| bytes).sum()
}

fn adopt(bytes: u64) {
    let shares = MemoryShares::of(bytes);
    let (limit, parts) = (shares.limit, shares.parts());
    let parts = parts.map(|(name, bytes)| format!("{name} {} MiB", bytes >> 20));
    tracing::info!(bytes = limit, shares = parts.join(", "), "memory limit");
    if bytes < limit {
        tracing::warn!(
            available = bytes,
            minimum = limit,
            "the memory limit is below the minimum, so the kernel may kill this member: give it at least 128 MiB"
        );
    }
    allocator::fit_into(limit);
}
