//! The data directory of a stopped member, and the sentences that describe its faults.

use crate::{print, progress::progress};
use std::path::{Path, PathBuf};
use sternpost_datadir::inventory::{Examined, Inventory};
use sternpost_proto::etcdserverpb::AlarmType;
use sternpost_raft::{Identity, Inspected};
use sternpost_storage::{
    LogMark, MemberId, ReadView,
    error::ADVICE,
    layout::{self, Marker},
};

/// The markers that keep a member from simply starting, and what they mean.
const OBSTACLES: [(Marker, &str); 4] = [
    (
        Marker::OlderCopy,
        "lacks entries that its member had acknowledged",
    ),
    (
        Marker::Retired,
        "is retired: its member was removed or replaced",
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

/// A directory that has been read completely.
pub struct Directory {
    /// The path as the operator has given it.
    pub path: PathBuf,
    pub inventory: Inventory,
    examined: Examined,
}

impl Directory {
    /// Reads the log and the store, and shows the progress.
    pub fn read(path: &Path, wal_dir: Option<&Path>) -> anyhow::Result<Self> {
        let inventory = Inventory::find(path, wal_dir)?;
        inventory.check_ours(path)?;
        let bytes = inventory.readable_bytes()?;
        eprintln!(
            "checking the log in {} and the store in {}: {}",
            inventory.wal.display(),
            inventory.store.display(),
            print::length(bytes)
        );
        let mut progress = progress("checked rows", bytes);
        Ok(Self {
            path: path.to_owned(),
            examined: inventory.read(&mut |row| progress.add(row))?,
            inventory,
        })
    }

    /// The content of the files.
    pub fn data(&self) -> &Inspected {
        &self.examined.data
    }

    /// The owner. Without a log, both IDs are 0.
    pub fn identity(&self) -> Identity {
        self.data().identity.unwrap_or(Identity {
            member_id: 0,
            cluster_id: 0,
        })
    }

    /// The last entry of the log, if damage keeps the state from reaching it.
    pub fn unapplied_end(&self) -> Option<LogMark> {
        let data = self.data();
        let applied = data.state.as_ref().and_then(|it| it.view.applied());
        data.last_logged.filter(|last| Some(*last) > applied)
    }

    /// Whether the log is outside its default place.
    pub fn has_separate_log(&self) -> bool {
        self.inventory.wal != layout::log(&self.inventory.member, None)
    }

    /// Whether the state has, or once had, a member with this ID.
    pub fn knows_member(&self, id: u64) -> bool {
        self.data().state.as_ref().is_some_and(|state| {
            state.view.is_removed_member(MemberId(id))
                || state.view.members().iter().any(|it| it.0.0 == id)
        })
    }

    /// Whether its member is the only voter, whose entries are committed once they are logged.
    pub fn is_of_only_voter(&self) -> bool {
        let members = self.data().state.iter().flat_map(|it| it.view.members());
        let voters = members.filter(|it| !it.1.is_learner).map(|it| it.0.0);
        voters.eq([self.identity().member_id])
    }

    /// Fails if the state may combine the store of one cluster with the log of another.
    pub fn check_log_is_related(&self) -> anyhow::Result<()> {
        let owner = self.identity().member_id;
        anyhow::ensure!(
            owner == 0 || !self.has_separate_log() || self.knows_member(owner),
            "{} seems to be the log of another cluster: correct or omit --source-wal-dir; if its member was still joining, copy the log to {}",
            self.inventory.wal.display(),
            layout::log(&self.inventory.member, None).display()
        );
        Ok(())
    }

    /// Whether its member can run on this directory.
    pub fn can_start(&self) -> bool {
        self.data().damage.is_empty() && self.obstacles().next().is_none()
    }

    /// Describes each damage, without the advice to run `check`.
    pub fn damage(&self) -> impl Iterator<Item = String> {
        let damage = self.data().damage.iter();
        damage.map(|it| it.to_string().replace(&format!(". {ADVICE}"), ""))
    }

    /// Says what the damage costs, and gives the other reasons to doubt the data.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let of_etcd = self.inventory.etcd_database.as_ref();
        let of_etcd = of_etcd.map(|_| "also has files of etcd, which were not read: they are newer if etcd has run on them since the takeover");
        let doubts = self.obstacles().chain(of_etcd).map(str::to_owned);
        self.loss()
            .into_iter()
            .chain(doubts)
            .map(|it| format!("{} {it}", self.path.display()))
    }

    fn obstacles(&self) -> impl Iterator<Item = &'static str> {
        let mut alarms = self.data().state.iter().flat_map(|it| it.view.alarms());
        let own = self.identity().member_id;
        let is_blamed = alarms.any(|it| it.alarm() == AlarmType::Corrupt && it.member_id == own);
        let lists_owner =
            |view: &ReadView| own == 0 || view.members().iter().any(|it| it.0.0 == own);
        let is_unlisted = self.data().state.iter().any(|it| !lists_owner(&it.view));
        let marked = OBSTACLES
            .into_iter()
            .filter(|it| self.inventory.is_marked(it.0));
        marked
            .map(|it| it.1)
            .chain(is_blamed.then_some("belongs to a member that the CORRUPT alarm names")).chain(is_unlisted.then_some("has the log of a member that its store doesn't list: that member was joining or removed, or the log is another cluster's"))
    }

    fn loss(&self) -> Option<String> {
        let data = self.data();
        let Some(state) = &data.state else {
            // This file of RocksDB holds only the name of the newest manifest.
            if self.damage().any(|it| it.contains("CURRENT")) {
                return Some(format!(
                    "has no readable state, but may be intact except for one file: keep a copy, run `ls MANIFEST-* | sort -V | tail -1 >CURRENT` in {}, and check again",
                    self.inventory.store.display()
                ));
            }
            let hint = data.last_logged.map(|last| format!(
 "; its log ends at {}, and may continue the store of another member of its cluster: `sternpost check DATA-DIR --wal-dir {} --restore`", last.index + 1, self.inventory.wal.display()));
            return Some(format!("has no readable state{}", hint.unwrap_or_default()));
        };
        let (applied, revision) = (state.view.applied()?, state.view.revision());
        let rest = match data.last_logged {
            Some(last) if last > applied && last.index > applied.index => format!(
                "at least {} later log entries are left out, which may be acknowledged writes",
                last.index - applied.index
            ),
            _ if data.damage.is_empty() => return None,
            Some(last) if last == applied => "its log shows no later entry".to_owned(),
            _ => "any later writes were only in its log, and are left out".to_owned(),
        };
        Some(format!("is readable up to revision {revision}; {rest}"))
    }
}
