//! The data directory of a stopped member, and the sentences that describe its faults.

use super::stand_in::StandIn;
use crate::{print, progress::progress};
use std::path::{Path, PathBuf};
use sternpost_backup::lineage;
use sternpost_datadir::inventory::{Examined, Inventory};
use sternpost_process::descriptors;
use sternpost_proto::etcdserverpb::AlarmType;
use sternpost_raft::{Identity, IntactLog, NewestState, OpenError};
use sternpost_storage::{
    LogMark, MemberId, ReadView, StatePoint, StorageOptions,
    error::ADVICE,
    layout::{self, Marker},
};

/// The cache of a store that is opened again, which is mostly read in order.
const CACHE_BYTES: usize = 24 << 20;

/// The markers that keep a member from simply starting, and what they mean.
const OBSTACLES: [(Marker, &str); 5] = [
    (
        Marker::OlderCopy,
        "lacks entries that its member had acknowledged",
    ),
    (
        Marker::Retired,
        "is retired: its member was removed or replaced",
    ),
    (
        Marker::Rival,
        "was stopped, because another cluster ran on its cluster's hosts",
    ),
    (
        Marker::Recover,
        "is in the middle of a recovery, which its next start finishes",
    ),
    (
        Marker::MixedDiverged,
        "differed from the data of the etcd members",
    ),
];

/// A directory that has been read completely. No server can start on it until it is dropped.
pub struct Directory {
    /// The path as the operator has given it.
    pub path: PathBuf,
    pub inventory: Inventory,
    /// Describes each of the [`Self::faults`], and then the damage that a stand-in works around.
    pub damage: Vec<String>,
    /// The state that its own store and log lead to.
    pub state: Option<State>,
    /// The reasons other than damage why its member can't simply start.
    obstacles: Vec<&'static str>,
    examined: Examined,
    stand_in: Option<StandIn>,
}

/// The figures of a directory's state.
#[derive(Clone, Copy, Default)]
pub struct State {
    pub applied: LogMark,
    /// The last entry in the store's files; `None` if they are unusable or empty.
    pub flushed: Option<LogMark>,
    pub point: StatePoint,
    pub keys: i64,
    pub events: u64,
    pub timeline: u64,
    /// Whether the state has, or once had, the member that owns the log.
    knows_owner: bool,
}

impl Directory {
    /// Reads the log and the store, or those of `stand_in`, and shows the progress. Also returns the
    /// newest state, which keeps the store open.
    pub fn read(
        path: &Path,
        inventory: Inventory,
        stand_in: Option<StandIn>,
    ) -> anyhow::Result<(Self, Option<NewestState>)> {
        let readable = stand_in.as_ref().map_or(&inventory, |it| &it.inventory);
        let bytes = readable.readable_bytes()?;
        eprintln!(
            "checking the log in {} and the store in {}: {}",
            readable.wal.display(),
            readable.store.display(),
            print::length(bytes)
        );
        let mut progress = progress("checked rows", bytes);
        let mut examined = readable.read(&mut |row| progress.add(row))?;
        let newest = examined.data.state.take();
        let damage = examined.data.damage.iter();
        let damage = damage.map(|it| it.to_string().replace(&format!(". {ADVICE}"), ""));
        let repaired = stand_in.iter().filter_map(|it| it.damage.clone());
        let mut directory = Self {
            path: path.to_owned(),
            damage: damage.chain(repaired).collect(),
            state: None,
            obstacles: Vec::new(),
            inventory,
            examined,
            stand_in,
        };
        directory.state = newest
            .as_ref()
            .map(|it| State::of(it, directory.identity()));
        directory.obstacles = directory.obstacles(newest.as_ref().map(|it| &*it.view));
        Ok((directory, newest))
    }

    /// The owner. Without a log, both IDs are 0.
    pub fn identity(&self) -> Identity {
        self.examined.data.identity.unwrap_or(Identity {
            member_id: 0,
            cluster_id: 0,
        })
    }

    /// The damage in the files that were read.
    pub fn faults(&self) -> &[OpenError] {
        &self.examined.data.damage
    }

    /// The intact entries of its log.
    pub fn log(&self) -> &IntactLog {
        &self.examined.data.log
    }

    /// The last entry that the log is known to have had.
    pub fn log_end(&self) -> Option<LogMark> {
        self.examined.data.last_logged
    }

    /// That entry, if damage keeps the directory's own state from reaching it.
    pub fn unapplied_end(&self) -> Option<LogMark> {
        let applied = self.state.map(|it| it.applied);
        self.log_end().filter(|last| Some(*last) > applied)
    }

    /// The options for opening its store again.
    pub fn store(&self) -> StorageOptions {
        let stand_in = self.stand_in.as_ref();
        store_at(&stand_in.map_or(&self.inventory, |it| &it.inventory).store)
    }

    /// Whether the log is outside its default place.
    pub fn has_separate_log(&self) -> bool {
        self.inventory.wal != layout::log(&self.inventory.member, None)
    }

    /// Fails if the state may combine the store of one cluster with the log of another.
    pub fn check_log_is_related(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            !self.has_separate_log() || self.state.is_none_or(|it| it.knows_owner),
            "{} seems to be the log of another cluster: correct or omit --source-wal-dir; if its member was still joining, copy the log to {}",
            self.inventory.wal.display(),
            layout::log(&self.inventory.member, None).display()
        );
        Ok(())
    }

    /// Whether its member can run on this directory.
    pub fn can_start(&self) -> bool {
        self.damage.is_empty() && self.obstacles.is_empty()
    }

    /// Says what the damage costs, and gives the other reasons to doubt the data.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let obstacles = self.obstacles.iter().map(|it| (*it).to_owned());
        let notes = self.loss().into_iter().chain(obstacles);
        notes.map(|it| format!("{} {it}", self.path.display()))
    }

    fn obstacles(&self, view: Option<&ReadView>) -> Vec<&'static str> {
        let own = self.identity().member_id;
        let mut alarms = view.into_iter().flat_map(ReadView::alarms);
        let is_blamed = alarms.any(|it| it.alarm() == AlarmType::Corrupt && it.member_id == own);
        let is_unlisted = view.is_some_and(|view| !lists(view, own));
        let marked = OBSTACLES.map(|(marker, text)| (self.inventory.is_marked(marker), text));
        let others = [
            (
                is_blamed,
                "belongs to a member that the CORRUPT alarm names",
            ),
            (
                is_unlisted,
                "has the log of a member that its store doesn't list: that member was joining or removed, or the log is another cluster's",
            ),
        ];
        let found = marked.into_iter().chain(others).filter(|it| it.0);
        found.map(|it| it.1).collect()
    }

    fn loss(&self) -> Option<String> {
        let Some(state) = self.state else {
            return Some("has no readable state of its own".to_owned());
        };
        let rest = match self.log_end() {
            Some(last) if last > state.applied => "its log has later entries",
            _ if self.damage.is_empty() => return None,
            Some(last) if last == state.applied => "its log shows no later entry",
            _ => "any later writes were only in its log",
        };
        let revision = state.point.revision;
        Some(format!("is readable up to revision {revision}; {rest}"))
    }
}

impl State {
    fn of(newest: &NewestState, owner: Identity) -> Self {
        let view = &newest.view;
        Self {
            applied: view.applied().unwrap_or_default(),
            flushed: newest.flushed,
            point: view.point(),
            keys: view.keys_total(),
            events: newest.events,
            timeline: lineage::of(view.lineage(), owner.cluster_id)[0].timeline,
            knows_owner: lists(view, owner.member_id)
                || view.is_removed_member(MemberId(owner.member_id)),
        }
    }
}

/// The options for reading a store.
pub fn store_at(path: &Path) -> StorageOptions {
    StorageOptions {
        open_files_max: descriptors::tables_max(),
        ..StorageOptions::with_cache(path, CACHE_BYTES)
    }
}

/// Whether a state has this member, or the ID is unknown.
fn lists(view: &ReadView, id: u64) -> bool {
    id == 0 || view.members().iter().any(|it| it.0.0 == id)
}
