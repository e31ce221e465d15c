//! One simulated member, which consists of disks and a process. The disks survive crashes. The
//! process is simulated by a tokio runtime that has a separate clock. Dropping the runtime ends the
//! process.

use crate::{
    chance::Chance,
    forgetful::FaultyFiles,
    invariants::committed::membership_of,
    net::{Net, Wire},
    plan::{self, Plan},
};
use futures_util::FutureExt as _;
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use sternpost_proto::internal::Node;
use sternpost_raft::{
    Bootstrap, Identity, LeaderPreference, LogStore, NodeOptions, Observer, RaftNode, Recovered,
    testing::turns::{self, ApplyTurns, HousekeeperTurns, LogTurns, SimSetup, Stop},
    types::{Entry, LogId},
};
use sternpost_storage::{StorageOptions, testing::MemoryDisk};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    time::{Instant, sleep, sleep_until},
};

const CLUSTER: u64 = 7;
const SEGMENT_BYTES: u64 = 64 << 10;
const HOUSEKEEPING_EVERY: Duration = Duration::from_millis(50);
const PURGE_ENTRIES_MIN: u64 = 8;
pub const MOVE_LEADER_HOLD_SECS: u64 = 30;

/// Fatal errors that a member has reported.
#[derive(Default)]
struct Faults {
    texts: Mutex<Vec<String>>,
    removed: AtomicBool,
}

impl Observer for Faults {
    fn fatal(&self, text: &str) {
        self.texts.lock().push(text.to_owned());
    }

    fn removed(&self) {
        self.removed.store(true, Ordering::Relaxed);
    }
}

/// The remaining time, in milliseconds, for which each disk blocks all writes.
#[derive(Default)]
pub struct Stuck {
    pub log: AtomicU64,
    pub state: AtomicU64,
}

pub struct Member {
    pub id: u64,
    /// How many times the member has been started.
    pub incarnation: u64,
    files: FaultyFiles,
    store: MemoryDisk,
    /// An earlier copy of the log's files and the store.
    copy: Option<(FaultyFiles, MemoryDisk)>,
    faults: Arc<Faults>,
    pub stuck: Arc<Stuck>,
    pub process: Option<Process>,
    /// The durable log at the time the process ended: its first index, and the term of each entry.
    pub left: (u64, Vec<u64>),
    /// The member's term and last entry when the process ended.
    pub held: LogPosition,
    /// The durable log (the field `left`) as it was before an older copy replaced the member's
    /// data. The invariants still count these lost entries as durable on this member, because the
    /// member must not participate until it has received them again.
    pub forgotten: (u64, Vec<u64>),
    pub paused_until: u64,
    /// The next start forces a new cluster.
    pub is_forced: bool,
    /// The speed of the member's clock, in thousandths of the speed of the world's clock (the
    /// simulation's global time).
    rate: u64,
    bootstrap: Bootstrap,
}

pub struct Process {
    pub log: LogTurns,
    pub recovered: Recovered,
    /// The index of the last entry that the store had applied when it was opened.
    pub found: Option<u64>,
    slot: Arc<Mutex<Option<Result<RaftNode, String>>>>,
    pub node: Option<RaftNode>,
    pub stop: Option<Stop>,
    epoch: Instant,
    local_us: u64,
    runtime: Runtime,
}

/// The address of a member, whether it is an initial member or joins later.
pub fn node_of(id: u64) -> Node {
    Node {
        id,
        name: format!("member-{id}"),
        peer_urls: vec![format!("http://member-{id}:2380")],
        ..Node::default()
    }
}

impl Member {
    pub fn new(id: u64, founders: &[u64], rate: u64) -> Self {
        let identity = Identity {
            member_id: id,
            cluster_id: CLUSTER,
        };
        let bootstrap = if founders.contains(&id) {
            Bootstrap::New {
                identity,
                members: founders.iter().copied().map(node_of).collect(),
            }
        } else {
            Bootstrap::Join { identity }
        };
        Self {
            id,
            incarnation: 0,
            files: FaultyFiles::default(),
            store: MemoryDisk::default(),
            copy: None,
            faults: Arc::default(),
            stuck: Arc::default(),
            process: None,
            left: (0, Vec::new()),
            held: LogPosition::default(),
            forgotten: (0, Vec::new()),
            paused_until: 0,
            is_forced: false,
            rate,
            bootstrap,
        }
    }

    fn options(&self, plan: &Plan, net: &Net) -> NodeOptions {
        NodeOptions {
            wal_dir: "memory/wal".into(),
            storage: StorageOptions::at("memory/state"),
            bootstrap: self.bootstrap.clone(),
            force_new_cluster: self.is_forced,
            heartbeat_interval: Duration::from_millis(plan.heartbeat_ms),
            election_timeout: Duration::from_millis(plan.election_ms),
            leader_preference: LeaderPreference {
                priority: *plan.priorities.get(self.id as usize - 1).unwrap_or(&0),
                move_leader_hold: Duration::from_secs(MOVE_LEADER_HOLD_SECS),
            },
            snapshot_entries: plan.snapshot_entries,
            catchup_entries: plan.catchup_entries,
            unsafe_no_fsync: false,
            compaction_batch: 1000,
            compaction_sleep: Duration::from_millis(10),
            append_guard: None,
            transport: Arc::new(Wire {
                net: net.clone(),
                incarnation: self.incarnation,
                guard: Mutex::default(),
            }),
            observer: self.faults.clone(),
        }
    }

    /// Starts the process. A failure to start counts as an invariant violation, because the disks
    /// are intact.
    pub fn start(&mut self, plan: &Plan, net: &Net, mut chance: Chance) -> Result<(), String> {
        self.incarnation += 1;
        net.begin(self.id, self.incarnation);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .map_err(|error| error.to_string())?;
        let options = self.options(plan, net);
        self.is_forced = false;
        let machine = self.store.open().map_err(|error| error.to_string())?;
        let found = machine.applied().map(|mark| mark.index);
        let ground = SimSetup {
            files: Arc::new(self.files.clone()),
            segment_bytes: SEGMENT_BYTES,
            machine,
            purge_entries_min: PURGE_ENTRIES_MIN,
        };
        let entered = runtime.enter();
        let parts = turns::open(options, ground).map_err(|error| error.to_string())?;
        let disk = plan.disk.clone();
        self.stuck = Arc::default();
        let (log, stuck) = (parts.log.clone(), self.stuck.clone());
        let sync_ms = plan.weather.map_or(0, |it| it.sync_ms(self.id));
        tokio::spawn(write(
            log,
            disk.clone(),
            sync_ms,
            chance.fork(),
            stuck.clone(),
        ));
        let store = self.store.clone();
        tokio::spawn(apply(parts.apply, store, disk, chance.fork(), stuck));
        tokio::spawn(housekeep(parts.housekeeper, self.faults.clone()));
        let slot: Arc<Mutex<_>> = Arc::default();
        let (filled, opening) = (slot.clone(), parts.opening);
        tokio::spawn(async move {
            let opened = opening.opened().await;
            *filled.lock() = Some(opened.map_err(|error| error.to_string()));
        });
        let epoch = Instant::now();
        drop(entered);
        self.process = Some(Process {
            log: parts.log,
            recovered: parts.recovered,
            found,
            slot,
            node: None,
            stop: Some(parts.stop),
            epoch,
            local_us: 0,
            runtime,
        });
        Ok(())
    }

    /// Runs the process for `micros` of the world's clock.
    pub fn step(&mut self, micros: u64) {
        let rate = self.rate;
        let Some(process) = &mut self.process else {
            return;
        };
        process.local_us += micros * rate / 1000;
        let until = process.epoch + Duration::from_millis(process.local_us / 1000);
        process
            .runtime
            .block_on(async move { sleep_until(until).await });
    }

    /// Returns the node on the first call after it has opened, and `None` on all other calls.
    pub fn opened(&mut self) -> Result<Option<RaftNode>, String> {
        let Some(process) = &mut self.process else {
            return Ok(None);
        };
        if process.node.is_some() {
            return Ok(None);
        }
        let Some(opened) = process.slot.lock().take() else {
            return Ok(None);
        };
        let node = opened?;
        process.node = Some(node.clone());
        Ok(Some(node))
    }

    /// Cuts the power. Each unsynced sector survives with a probability of `arrived` / 1000. The
    /// store keeps the state of its last flush, or its current state if `all` is set.
    pub fn crash(&mut self, net: &Net, chance: &mut Chance, arrived: u64, all: bool) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.left = terms(process.log.log());
        self.held = held(process.log.log());
        self.files = self.files.power_cut(|| chance.permille(arrived));
        self.store = self.store.power_cut(all);
        net.lose(self.id);
        let Process {
            node,
            runtime,
            slot,
            stop,
            log,
            ..
        } = process;
        drop((node, slot, stop, log));
        drop(runtime);
    }

    /// Copies the member's disks, whether it runs or not.
    pub fn copy(&mut self) {
        self.copy = Some((self.files.copy(), self.store.power_cut(false)));
    }

    /// Replaces the disks with the saved copy, if a copy exists and the member is not running.
    pub fn rollback(&mut self) -> bool {
        let Some((files, store)) = self.copy.take_if(|_| self.process.is_none()) else {
            return false;
        };
        (self.files, self.store) = (files, store);
        self.forgotten = std::mem::take(&mut self.left);
        true
    }

    pub fn node(&self) -> Option<&RaftNode> {
        self.process.as_ref()?.node.as_ref()
    }

    pub fn runtime(&self) -> Option<Handle> {
        Some(self.process.as_ref()?.runtime.handle().clone())
    }

    /// The fatal errors that the member has reported.
    pub fn faults(&self) -> Vec<String> {
        self.faults.texts.lock().clone()
    }

    /// Whether another member has reported that this one is removed.
    pub fn knows_of_removal(&self) -> bool {
        self.faults.removed.load(Ordering::Relaxed)
    }

    /// Whether the running member's log has a membership change at or after this index.
    pub fn has_change_from(&self, index: u64) -> bool {
        self.process.as_ref().is_some_and(|process| {
            let log = process.log.log();
            let (first, end) = (log.range().start.max(index), log.range().end);
            let entries = entries(log, first.min(end)..end);
            entries.iter().any(|entry| membership_of(entry).is_some())
        })
    }

    /// Whether the member's disk holds this entry durably, as far as that is known.
    pub fn holds(&self, index: u64, term: u64) -> bool {
        let held = |(first, terms): &(u64, Vec<u64>)| {
            index < *first || terms.get((index - first) as usize) == Some(&term)
        };
        if held(&self.forgotten) {
            return true;
        }
        let Some(process) = &self.process else {
            return held(&self.left);
        };
        let log = process.log.log();
        index < log.range().start
            || (log
                .durable()
                .index()
                .is_some_and(|durable| durable >= index)
                && entries(log, index..index + 1)
                    .first()
                    .is_some_and(|entry| entry.log_id.leader_id.term == term))
    }
}

/// The entries of the log in this range.
pub fn entries(log: &LogStore, range: std::ops::Range<u64>) -> Vec<Entry> {
    let mut log = log.clone();
    let read = log.try_get_log_entries(range).now_or_never();
    read.expect("a read of the log does not wait").unwrap()
}

/// A term, and the last entry of a log.
pub type LogPosition = (u64, Option<LogId>);

/// The highest term and the last entry that a member with this log may have acknowledged.
pub fn held(log: &LogStore) -> LogPosition {
    let vote = log.clone().read_vote().now_or_never();
    let vote = vote.expect("a read of the vote does not wait").unwrap();
    let state = log.clone().get_log_state().now_or_never();
    let state = state
        .expect("a read of the log state does not wait")
        .unwrap();
    (
        vote.map_or(0, |vote| vote.leader_id.term),
        state.last_log_id,
    )
}

fn terms(log: &LogStore) -> (u64, Vec<u64>) {
    let range = log.range();
    let durable = log.durable().index().map_or(0, |last| last + 1);
    let entries = entries(log, range.start..durable.max(range.start));
    (
        range.start,
        entries
            .iter()
            .map(|entry| entry.log_id.leader_id.term)
            .collect(),
    )
}

/// The duration of a disk operation.
fn latency(chance: &mut Chance, max: u64, disk: &plan::Disk) -> Duration {
    let usual = chance.between(0, max + 1);
    let stalls = chance.permille(disk.stalls) && !disk.calm.load(Ordering::Relaxed);
    let stall = if stalls { chance.between(100, 2000) } else { 0 };
    Duration::from_millis(usual + stall + 1)
}

/// Waits while a disk accepts no writes. During the wait, calls `close`, which must mark the disk
/// as slow or busy. That keeps other tasks from bypassing the wait by writing inline.
async fn wait_while_stuck(left: &AtomicU64, disk: &plan::Disk, close: impl Fn()) {
    const STEP: u64 = 10;
    while !disk.calm.load(Ordering::Relaxed) {
        let millis = left.load(Ordering::Relaxed);
        if millis == 0 {
            return;
        }
        close();
        sleep(Duration::from_millis(STEP)).await;
        left.store(millis.saturating_sub(STEP), Ordering::Relaxed);
    }
}

async fn write(
    log: LogTurns,
    disk: plan::Disk,
    sync_ms: u64,
    mut chance: Chance,
    stuck: Arc<Stuck>,
) {
    loop {
        log.log()
            .set_quick(!chance.permille(disk.busy) && sync_ms == 0);
        sleep(latency(&mut chance, disk.write_max, &disk)).await;
        if sync_ms > 0 && log.is_due() && !disk.calm.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(sync_ms)).await;
        }
        wait_while_stuck(&stuck.log, &disk, || log.log().set_quick(false)).await;
        if !log.turn() {
            return;
        }
    }
}

async fn apply(
    mut turns: ApplyTurns,
    store: MemoryDisk,
    disk: plan::Disk,
    mut chance: Chance,
    stuck: Arc<Stuck>,
) {
    loop {
        store.set_busy(chance.permille(disk.busy));
        sleep(latency(&mut chance, disk.apply_max, &disk)).await;
        wait_while_stuck(&stuck.state, &disk, || store.set_busy(true)).await;
        if !turns.turn() {
            return;
        }
    }
}

async fn housekeep(mut turns: HousekeeperTurns, faults: Arc<Faults>) {
    loop {
        sleep(HOUSEKEEPING_EVERY).await;
        if let Err(fault) = turns.turn() {
            faults.fatal(&fault.to_string());
            return;
        }
    }
}

/// The members by ID.
pub type Members = BTreeMap<u64, Member>;
