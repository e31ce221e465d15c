//! Opens a node.

use super::{
    assembly::{Assembly, assemble},
    data::{OpenedState, open_state},
    force,
    handle::RaftNode,
    options::NodeOptions,
    threads::{StateThreads, Threads},
};
use crate::{
    guard::{DataLocation, Refusal},
    status::FaultReporter,
    types::{Acknowledged, Bootstrap, OpenError, log_id},
    wal::{LogStore, Recovered, SEGMENT_BYTES, WalOptions},
};
use std::{io::ErrorKind, sync::Arc};
use sternpost_storage::Reserve;

impl RaftNode {
    /// Opens the log and the state machine, replays the entries that a crash left unapplied, and
    /// starts the node's threads. Returns before a leader is elected.
    pub fn open(mut options: NodeOptions) -> Result<Self, OpenError> {
        let faults = FaultReporter::new(options.storage.pace.clone(), options.observer.clone());
        let (log, recovered) = open_log(&options, &faults)?;
        let log = log.with_guard(options.append_guard.clone());
        log.limit_cache(options.recent_bytes_max());
        let identity = recovered.identity;
        if identity != options.bootstrap.identity() {
            // The flags describe a different member or cluster than the log does. Use the log's
            // identity, and don't bootstrap from the flags.
            options.bootstrap = Bootstrap::Join { identity };
        }
        let opened = open_state(&options, &log).and_then(|state| {
            let refusal = accept(&options, &log, &recovered, &state)?;
            Ok((state, refusal))
        });
        match opened {
            Ok((state, refusal)) => {
                let assembly = assemble(options, identity, log, state, faults);
                assembly.context.permit.set_earlier_refusal(refusal);
                start(assembly)
            }
            Err(error) => {
                log.close();
                Err(error)
            }
        }
    }
}

/// Opens the log. That overwrites its end, which needs free space on a copy-on-write file system.
fn open_log(
    options: &NodeOptions,
    faults: &FaultReporter,
) -> Result<(LogStore, Recovered), OpenError> {
    let wal = WalOptions {
        dir: options.wal_dir.clone(),
        segment_bytes: SEGMENT_BYTES,
        identity: Some(options.bootstrap.identity()),
        unsafe_no_fsync: options.unsafe_no_fsync,
    };
    let store = crate::state::Stores::new(&options.storage.path).newest();
    let reserve = store.ok().map(|it| Reserve::of(&it));
    reserve.iter().for_each(Reserve::release_for_start);
    LogStore::open(&wal, Arc::new(faults.clone())).inspect_err(|error| {
        // If that wasn't enough, the next start gets the whole reserve.
        if let (OpenError::Io { source, .. }, Some(reserve)) = (error, &reserve)
            && matches!(
                source.kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded
            )
        {
            reserve.release(0);
        }
    })
}

/// Returns the refusal if an earlier run has found that this directory contains an older copy of the
/// member's data. `--force-new-cluster` accepts such a copy and makes this member the only one.
fn accept(
    options: &NodeOptions,
    log: &LogStore,
    recovered: &Recovered,
    state: &OpenedState,
) -> Result<Option<Refusal>, OpenError> {
    let member = recovered.identity.member_id;
    let place = DataLocation::new(member, &options.wal_dir, &options.storage.path);
    if options.force_new_cluster {
        force::make_sole_member(log, recovered, &state.machine)?;
        return place.accept().map(|()| None);
    }
    let applied = state.machine.applied();
    let applied = applied.map(|mark| log_id(mark.term, mark.index));
    let refusal = place.check(Acknowledged {
        term: recovered.vote.map_or(0, |vote| vote.leader_id.term),
        last: recovered.last.max(applied),
    })?;
    match refusal {
        // etcd members don't report the ends of their logs.
        Some(it) if options.transport.is_mixed() => Err(OpenError::Identity(it.to_string())),
        refusal => Ok(refusal),
    }
}

fn start(assembly: Assembly) -> Result<RaftNode, OpenError> {
    let Assembly {
        context,
        apply_loop,
        worker,
        housekeeper,
        setup,
        callers,
    } = assembly;
    let state_threads = StateThreads::start(context.clone(), apply_loop, worker, housekeeper)?;
    let (threads, opened) = Threads::start(state_threads, setup)?;
    Ok(RaftNode::new(context, callers, opened, Some(threads)))
}
