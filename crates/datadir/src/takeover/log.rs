//! Reads etcd's raft log: member and cluster ID, hard state, and the positions of the entries.

use super::{
    frames::{FrameReader, decode, kind, read_again},
    positions::{EntryLocation, EntryLocations},
    source::{EntryId, files, number},
};
use anyhow::{anyhow, bail};
use prost::Message as _;
use std::{
    fs,
    path::{Path, PathBuf},
};
use sternpost_proto::etcdlog::{Entry, EntryType, HardState, Metadata, SnapshotMark};
use sternpost_raft::Identity;
use sternpost_storage::LogMark;

/// An entry with a higher index is treated as damage. No real log gets this far.
const LAST_INDEX: u64 = u64::MAX >> 1;

/// The state of etcd's raft log at the time of reading.
pub struct EtcdLog {
    dir: PathBuf,
    files: Vec<(PathBuf, fs::File)>,
    /// The IDs of the member and its cluster.
    pub identity: Identity,
    /// The raft hard state: term, vote and commit index.
    pub state: HardState,
    /// If etcd has installed a snapshot from another member: the last entry that the snapshot
    /// covers. The log continues after that entry.
    pub received: Option<LogMark>,
    /// The positions of the entries.
    pub positions: EntryLocations,
    /// The entry index in the name of the first file that was read. All entries after that index
    /// were read.
    pub begins: u64,
    /// The entries that may change the member list, including those that `positions` doesn't cover.
    pub member_entries: Vec<Entry>,
}

impl EtcdLog {
    /// Reads the log in `dir` and records the positions of the entries after index `after`. Also
    /// collects the entries after index `members_after` if they may change the member list.
    /// `on_progress` is called with the size of each file that was read.
    pub fn read(
        dir: &Path,
        after: u64,
        members_after: u64,
        on_progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<Self> {
        let needed = after.min(members_after);
        let files = needed_files(dir, needed)?;
        let begins = files.first().and_then(|path| number(path, 1));
        let begins = begins.unwrap_or_default();
        let mut scan = Scan {
            after,
            members_after,
            metadata: None,
            state: HardState::default(),
            snapshot: None,
            received: None,
            positions: EntryLocations::beginning(begins),
            member_entries: Vec::new(),
        };
        let mut crc = 0;
        for (number, path) in files.iter().enumerate() {
            let is_last = number + 1 == files.len();
            let mut frames = FrameReader::open(path.clone(), crc, is_last)?;
            while let Some(found) = frames.next(scan.positions.last())? {
                let position = (number, found.offset);
                let taken = scan.take(found.record.r#type, &found.record.data, position);
                taken.map_err(|what| anyhow!("{}: {what}", path.display()))?;
            }
            crc = frames.crc();
            on_progress(frames.bytes());
        }
        scan.end(dir, files, begins)
    }

    /// Reads an entry again.
    pub fn entry(&self, position: &EntryLocation) -> anyhow::Result<Entry> {
        let (path, file) = &self.files[position.file];
        let record = read_again(path, file, position.offset)?;
        let entry = decode::<Entry>("an entry", &record.data);
        entry.map_err(|what| anyhow!("{}: {what}", path.display()))
    }

    /// The checksum of the whole log up to an entry. The checksum identifies the log: a different
    /// log has a different checksum at the same entry.
    fn checksum(&self, position: &EntryLocation) -> anyhow::Result<u32> {
        let (path, file) = &self.files[position.file];
        read_again(path, file, position.offset).map(|record| record.crc)
    }

    /// The last entry.
    pub fn last(&self) -> anyhow::Result<EntryId> {
        self.last_at(self.positions.last())
    }

    /// The entry with this index. If it came with a snapshot, its checksum is unknown and reported
    /// as 0.
    pub fn last_at(&self, index: u64) -> anyhow::Result<EntryId> {
        let position = self.positions.at(index);
        Ok(EntryId {
            term: self.positions.term_at(index).unwrap_or_default(),
            index,
            checksum: position.map_or(Ok(0), |position| self.checksum(position))?,
        })
    }

    /// Whether the log contains this entry. An entry that has been purged counts as contained.
    pub fn holds(&self, last: &EntryId) -> anyhow::Result<bool> {
        if last.index < self.positions.first() {
            Ok(true)
        } else {
            Ok(self.last_at(last.index)? == *last)
        }
    }

    /// The log's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

/// The files that contain the entries after `after`, in order.
fn needed_files(dir: &Path, after: u64) -> anyhow::Result<Vec<PathBuf>> {
    let wrong = |what: &dyn std::fmt::Display| anyhow!("{}: {what}", dir.display());
    let mut files = files(dir).map_err(|error| wrong(&error))?;
    let begins = |path: &PathBuf| number(path, 1).unwrap_or_default();
    let first = files
        .iter()
        .rposition(|path| begins(path) <= after.saturating_add(1));
    files.drain(..first.unwrap_or_default());
    let sequence: Vec<u64> = files.iter().filter_map(|path| number(path, 0)).collect();
    if let Some(gap) = sequence.windows(2).position(|pair| pair[1] != pair[0] + 1) {
        return Err(wrong(&format!(
            "etcd's raft log is incomplete: a file is missing after {}",
            files[gap].display()
        )));
    }
    Ok(files)
}

/// The state of a scan over the log.
struct Scan {
    after: u64,
    members_after: u64,
    metadata: Option<Metadata>,
    state: HardState,
    /// The newest snapshot record, held here until its index is committed. At that point, if the
    /// snapshot came from another member, it supersedes the entries that it covers.
    snapshot: Option<LogMark>,
    received: Option<LogMark>,
    positions: EntryLocations,
    member_entries: Vec<Entry>,
}

impl Scan {
    fn take(&mut self, kind: i64, data: &[u8], location: (usize, u64)) -> anyhow::Result<()> {
        match kind {
            kind::METADATA => {
                let metadata = decode::<Metadata>("the metadata of the log", data)?;
                if self.metadata.as_ref().is_some_and(|own| *own != metadata) {
                    bail!("this file belongs to the log of another member");
                }
                self.metadata = Some(metadata);
                Ok(())
            }
            kind::ENTRY => {
                let entry: Entry = decode("an entry", data)?;
                let is_whole = EntryType::try_from(entry.r#type).is_ok()
                    && (entry.r#type == EntryType::EntryNormal as i32 || !entry.data.is_empty());
                if is_whole && entry.term > 0 && (1..=LAST_INDEX).contains(&entry.index) {
                    self.take_entry(entry, location)
                } else {
                    Err(anyhow!("an entry is invalid"))
                }
            }
            kind::STATE => {
                self.state = decode("the raft hard state", data)?;
                self.receive();
                // The checksum doesn't cover a record's type, so this record may really be an entry
                // whose type was damaged. Check for that by also decoding it as an entry.
                let entry = Entry::decode(data).map_or(true, |entry| !entry.data.is_empty());
                if self.state.term > 0 && !entry {
                    Ok(())
                } else {
                    Err(anyhow!("the raft hard state is invalid"))
                }
            }
            kind::SNAPSHOT => {
                let SnapshotMark { index, term } = decode("a snapshot", data)?;
                if index > LAST_INDEX {
                    bail!("a snapshot record is invalid");
                }
                self.snapshot = Some(LogMark { term, index });
                self.receive();
                Ok(())
            }
            kind::CHECKSUM => Ok(()),
            unknown => Err(anyhow!("unknown record type {unknown}")),
        }
    }

    fn take_entry(&mut self, entry: Entry, (file, offset): (usize, u64)) -> anyhow::Result<()> {
        let (term, index) = (entry.term, entry.index);
        // An entry from a new leader replaces all earlier-written entries with the same or a higher
        // index.
        while self
            .member_entries
            .last()
            .is_some_and(|last| last.index >= index)
        {
            self.member_entries.pop();
        }
        if let Some(snapshot) = self.snapshot
            && snapshot.index + 1 == index
            && self.positions.last() < snapshot.index
        {
            self.positions.begin(snapshot);
            self.received = Some(snapshot);
        }
        let position = EntryLocation {
            term,
            file,
            offset,
            bytes: entry.data.len(),
        };
        if index <= self.after {
            self.positions.begin(LogMark { term, index });
        } else if !self.positions.push(index, position) {
            let last = self.positions.last();
            bail!("entry {index} follows entry {last}");
        }
        if index > self.members_after && super::members::affects_members(&entry) {
            // Copy the data, because the record's buffer may be far larger.
            let data = bytes::Bytes::copy_from_slice(&entry.data);
            self.member_entries.push(Entry { data, ..entry });
        }
        Ok(())
    }

    /// Handles a snapshot that was received from another member. Such a snapshot can be recognized
    /// by its last entry, which this log doesn't contain. The snapshot takes effect only once its
    /// index is committed, because etcd doesn't switch to it earlier.
    fn receive(&mut self) {
        let Some(snapshot) = self.snapshot.filter(|s| s.index <= self.state.commit) else {
            return;
        };
        self.snapshot = None;
        if self.positions.adopt_snapshot(snapshot) {
            self.received = Some(snapshot);
        }
    }

    fn end(self, dir: &Path, files: Vec<PathBuf>, begins: u64) -> anyhow::Result<EtcdLog> {
        let Some(metadata) = self.metadata else {
            bail!("{} contains no readable etcd raft log", dir.display());
        };
        let open = |path: PathBuf| match fs::File::open(&path) {
            Ok(file) => Ok((path, file)),
            Err(error) => Err(anyhow!("{}: {error}", path.display())),
        };
        Ok(EtcdLog {
            dir: dir.to_owned(),
            files: files.into_iter().map(open).collect::<Result<_, _>>()?,
            identity: Identity {
                member_id: metadata.node_id,
                cluster_id: metadata.cluster_id,
            },
            state: self.state,
            received: self.received,
            positions: self.positions,
            begins,
            member_entries: self.member_entries,
        })
    }
}

#[cfg(any(test, feature = "testing"))]
#[cfg_attr(
    not(test),
    allow(dead_code, reason = "the fuzz target needs less than the tests")
)]
#[allow(clippy::unwrap_used, reason = "only tests use it")]
pub mod testing;
#[cfg(test)]
mod tests;
