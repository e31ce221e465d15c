//! An entry that one member considers committed never changes, and is the same on all members.

use super::Checked;
use crate::member::{Member, entries};
use std::collections::BTreeMap;
use sternpost_raft::types::{Entry, EntryPayload, Membership};

/// One committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    pub term: u64,
    content: Vec<u8>,
}

/// The committed log. Each entry is stored as the simulation first observed it.
#[derive(Default)]
pub struct Committed {
    log: Vec<CommittedEntry>,
    memberships: BTreeMap<u64, Membership>,
    /// The index up to which each log has been compared. The key is the member's ID and its
    /// incarnation, which counts its starts.
    seen: BTreeMap<(u64, u64), u64>,
}

pub fn content(entry: &Entry) -> Vec<u8> {
    match &entry.payload {
        EntryPayload::Blank => Vec::new(),
        EntryPayload::TermStart(id) => id.to_be_bytes().into(),
        EntryPayload::Normal(data) => data.encoded().to_vec(),
        EntryPayload::Membership(membership) => format!("{membership:?}").into_bytes(),
        EntryPayload::EtcdChange(change) => format!("{change:?}").into_bytes(),
    }
}

/// The membership that `entry` results in, if it changes members.
pub fn membership_of(entry: &Entry) -> Option<Membership> {
    let joint = match &entry.payload {
        EntryPayload::Membership(membership) => return Some(membership.clone()),
        EntryPayload::EtcdChange(change) => &change.membership,
        EntryPayload::Blank | EntryPayload::TermStart(_) | EntryPayload::Normal(_) => return None,
    };
    let sets = joint.get_joint_config();
    let (old, new) = (sets.first()?, sets.last()?);
    let kept = joint
        .nodes()
        .filter(|(id, _)| new.contains(id) || !old.contains(id));
    let kept: BTreeMap<_, _> = kept.map(|(id, node)| (*id, node.clone())).collect();
    Some(Membership::new(vec![new.clone()], kept).unwrap())
}

impl Committed {
    pub fn entries(&self) -> &[CommittedEntry] {
        &self.log
    }

    /// The membership that is in effect at log index `index`.
    pub fn membership_at(&self, index: u64) -> Option<&Membership> {
        let (_, membership) = self.memberships.range(..=index).next_back()?;
        Some(membership)
    }

    /// The newest membership that is committed.
    pub fn membership(&self) -> Option<&Membership> {
        self.memberships.values().next_back()
    }

    /// Whether the member belonged to the cluster once, but does not any more.
    pub fn has_removed(&self, id: u64) -> bool {
        let holds = |membership: &Membership| membership.get_node(&id).is_some();
        self.memberships.values().any(holds) && !self.membership().is_some_and(holds)
    }

    /// Compares the member's newly committed entries with the recorded log. Returns the indexes
    /// that no member had committed before.
    pub fn observe(&mut self, member: &Member) -> Result<std::ops::Range<u64>, String> {
        let before = self.log.len() as u64;
        let Some((process, node)) = member.process.as_ref().zip(member.node()) else {
            return Ok(before..before);
        };
        let log = process.log.log();
        let committed = node.status().committed_index.min(log.range().end);
        let seen = self
            .seen
            .entry((member.id, member.incarnation))
            .or_default();
        let from = (*seen).max(log.range().start);
        if from >= committed {
            return Ok(before..before);
        }
        if from > before {
            // This member's log starts after the end of the recorded log, so the two logs have no
            // entries in common to compare.
            return Ok(before..before);
        }
        *seen = committed;
        for entry in entries(log, from..committed) {
            self.compare(member.id, &entry)?;
        }
        Ok(before..self.log.len() as u64)
    }

    fn compare(&mut self, member: u64, entry: &Entry) -> Checked {
        let index = entry.log_id.index;
        let found = CommittedEntry {
            term: entry.log_id.leader_id.term,
            content: content(entry),
        };
        match self.log.get(index as usize) {
            None => {
                if let Some(membership) = membership_of(entry) {
                    self.memberships.insert(index, membership);
                }
                self.log.push(found);
                Ok(())
            }
            Some(known) if *known == found => Ok(()),
            Some(known) => Err(format!(
                "member {member} has committed an entry of term {} at {index}; another has one of term {} there",
                found.term, known.term
            )),
        }
    }
}
