//! Faults of the leader's disk: no space, or an fsync that is slow or hangs.

use super::fault::Fault;
use crate::cluster::Cluster;
use crate::disk::faults::{self, Faults};
use std::time::Duration;

/// Well below the shortest election timeout of a run.
const SLOW_SYNC: Duration = Duration::from_millis(100);

/// Injects the fault for `duration`, then waits until the member has recovered.
///
/// # Panics
/// When the member does not recover.
pub async fn inject(
    fault: Fault,
    cluster: &mut Cluster,
    disk: &Faults,
    leader: usize,
    duration: Duration,
) {
    let full = faults::Fault::Write(libc::ENOSPC);
    let member = cluster.member(leader);
    let (fault, dir) = match fault {
        Fault::SlowLog => (faults::Fault::Slow(SLOW_SYNC), member.wal_dir()),
        Fault::FullLog => (full, member.wal_dir()),
        Fault::FullState => (full, member.data_dir().join("member").join("state")),
        _ => (faults::Fault::Slow(duration), member.wal_dir()),
    };
    disk.arm(fault, &dir.display().to_string());
    tokio::time::sleep(duration).await;
    disk.disarm();
    if let Some(line) = cluster.wait_disk_recovery(leader) {
        println!("the member had exited and was restarted: {line}");
    }
}
