//! No two histories merge: an entry follows the same entries on every member that applies it. And
//! unless it is reverted, a member never replaces an entry that it has applied. The exception is a
//! crash just after the entry, before the log's mark that it is committed has reached the disk.

use super::{Checked, committed::content};
use crate::{
    member::{Member, entries},
    script::SECOND,
};
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};
use sternpost_raft::types::{Entry, EntryPayload};

/// The time in which the mark of a committed entry becomes durable.
pub const MARKED_WITHIN: u64 = 3 * SECOND;

#[derive(Default)]
pub struct Merging {
    /// For the index and the content of each put and each start of a term, the hash of the log up to
    /// it. No two leaders write the same one.
    entries: BTreeMap<(u64, Vec<u8>), u64>,
    members: BTreeMap<u64, Applied>,
}

#[derive(Default)]
struct Applied {
    /// The hash of the log up to each applied entry, and the time when the entry was first applied.
    hashes: Vec<(u64, u64)>,
    /// When the member was last observed.
    seen: u64,
    /// The start of the member that was last observed, and the number of entries read since.
    read: (u64, u64),
    newest_put: u64,
}

impl Merging {
    /// Checks the entries that a member has applied since the last call.
    pub fn observe(&mut self, member: &Member, now: u64) -> Checked {
        let Some((process, node)) = member.process.as_ref().zip(member.node()) else {
            return Ok(());
        };
        let known = self.members.entry(member.id).or_default();
        let is_read = known.read.0 == member.incarnation;
        let from = if is_read { known.read.1 } else { 0 };
        let end = node.reads().view().applied().map_or(0, |it| it.index + 1);
        if !is_read {
            let is_marked = |(_, at): &&(u64, u64)| at + MARKED_WITHIN <= known.seen;
            let marked = known.hashes.iter().take_while(is_marked).count();
            known.hashes.truncate(marked.max(end as usize));
        }
        known.seen = now;
        known.read = (member.incarnation, end);
        for entry in entries(process.log.log(), from..end) {
            let (id, index) = (member.id, entry.log_id.index);
            let hash = known.add(&entry).ok_or_else(|| {
                format!("member {id} has replaced entry {index}, which it had applied")
            })?;
            let is_unique = !matches!(entry.payload, EntryPayload::Membership(_));
            if is_unique && *self.entries.entry((index, content(&entry))).or_insert(hash) != hash {
                return Err(format!(
                    "member {id} has applied entry {index} after another history"
                ));
            }
        }
        Ok(())
    }

    /// Forgets the entries of a member whose disks were replaced.
    pub fn revert(&mut self, member: u64) {
        self.members.remove(&member);
    }

    /// The ID of the last put that the member has applied.
    pub fn newest_put(&self, member: u64) -> u64 {
        self.members.get(&member).map_or(0, |it| it.newest_put)
    }

    /// Whether different entries were applied at one index.
    pub fn has_split(&self) -> bool {
        let indexes = self.entries.keys().map(|(index, _)| index);
        !indexes.is_sorted_by(|one, next| one < next)
    }
}

impl Applied {
    /// Returns the hash of the log up to the entry, unless that was another one before.
    fn add(&mut self, entry: &Entry) -> Option<u64> {
        let (index, mut hasher) = (entry.log_id.index as usize, DefaultHasher::new());
        let before = self.hashes[..index].last().map(|(hash, _)| hash);
        (before, entry.log_id.leader_id.term, content(entry)).hash(&mut hasher);
        if index == self.hashes.len() {
            self.hashes.push((hasher.finish(), self.seen));
        }
        if let EntryPayload::Normal(data) = &entry.payload {
            self.newest_put = data.command().unwrap().header.as_ref().unwrap().id;
        }
        Some(hasher.finish()).filter(|hash| *hash == self.hashes[index].0)
    }
}
