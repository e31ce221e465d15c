//! The member list in etcd's data, and how log entries change it.
//!
//! Since version 3.6, etcd's database contains the list. In older versions, the list is in the v2
//! store, which is saved in the newest snapshot file, and later changes are in the log. The
//! database of an older version may still list members that were removed long ago.
//!
//! The list doesn't always show who votes. After a `member update` of a learner, older patch
//! releases list it as a voter, while raft's configuration keeps it as a learner. Raft is right: a
//! takeover that counted such a member would wait for a vote that the cluster never needed.

use super::{frames::decode, request};
use crate::snapshot::File;
use anyhow::{anyhow, bail};
use bytes::Bytes;
use prost::Message as _;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use sternpost_proto::{
    etcdlog::{Attributes, ConfChange, ConfChangeType, Entry, EntryType},
    internal::{LogId, MemberRecord, Membership, Node, StoredMembership, VoterSet},
};
use sternpost_storage::LogMark;

/// The path of the members in the v2 store.
const MEMBERS: [&str; 2] = ["0", "members"];
/// The path of the removed members.
const REMOVED: [&str; 2] = ["0", "removed_members"];
/// The path of the keys that clients of the v2 API have written.
const V2_KEYSPACE: [&str; 1] = ["1"];

/// A member in etcd's JSON format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Member {
    #[serde(rename = "peerURLs", deserialize_with = "list")]
    peer_urls: Vec<String>,
    /// The role in etcd's list, by which etcd validates membership changes.
    #[serde(rename = "isLearner")]
    is_learner: bool,
    /// Whether raft has this member as a learner, although it is listed as a voter.
    #[serde(skip)]
    is_mislisted: bool,
    name: String,
    #[serde(rename = "clientURLs", deserialize_with = "list")]
    client_urls: Vec<String>,
    /// Whether a membership change promotes this member from a learner to a voting member.
    #[serde(rename = "isPromote")]
    is_promoted: bool,
}

impl Member {
    fn is_voter(&self) -> bool {
        !self.is_learner && !self.is_mislisted
    }
}

/// Go encodes an empty list as null.
fn list<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// The member list after a given log entry was applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    known: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
}

/// Whether an entry may change the member list, or the name or client URLs of a member.
pub fn affects_members(entry: &Entry) -> bool {
    entry.r#type != EntryType::EntryNormal as i32
        || request::published_attributes(&entry.data).is_some()
}

/// The member whose peer URLs an entry sets.
fn updated_member(entry: &Entry) -> Option<u64> {
    let change = conf_change(entry)?;
    (change.r#type() == ConfChangeType::ConfChangeUpdateNode).then_some(change.node_id)
}

/// The member that an entry promotes, unless etcd rejects the entry.
fn promoted_member(entry: &Entry) -> Option<u64> {
    let change = conf_change(entry)?;
    let is_promoted = member(&change.context).ok()?.is_promoted;
    is_promoted.then_some(change.node_id)
}

fn conf_change(entry: &Entry) -> Option<ConfChange> {
    let is_change = entry.r#type() == EntryType::EntryConfChange;
    is_change.then(|| ConfChange::decode(&entry.data[..]).ok())?
}

/// The peer URLs of all members in a snapshot.
pub fn peer_urls(file: &File) -> anyhow::Result<Vec<String>> {
    let members = Members::of_database(file)?.known.into_values();
    Ok(members.flat_map(|it| it.peer_urls).collect())
}

impl Members {
    /// The list from the database of etcd 3.6 or newer.
    pub fn of_database(file: &File) -> anyhow::Result<Self> {
        let mut members = Self::default();
        file.each(b"members", &mut |key, value| {
            members.known.insert(id(key)?, member(value)?);
            Ok(())
        })?;
        file.each(b"members_removed", &mut |key, _| {
            members.removed.insert(id(key)?);
            Ok(())
        })?;
        let votes: Votes = match file.value("meta", "confState")? {
            Some(value) => serde_json::from_slice(&value).map_err(|error| parse_error(&error))?,
            None => Votes::default(),
        };
        // etcd 3.5 recorded learner promotions only in `confState`.
        for (id, member) in &mut members.known {
            member.is_learner &= !votes.voters.contains(id);
        }
        members.set_raft_learners(&votes.learners);
        Ok(members)
    }

    fn set_raft_learners(&mut self, learners: &[u64]) {
        for (id, member) in &mut self.known {
            member.is_mislisted = !member.is_learner && learners.contains(id);
        }
    }

    /// Whether a member is listed as a voter, but is a learner in raft's configuration.
    pub fn has_mislisted(&self) -> bool {
        self.known.values().any(|member| member.is_mislisted)
    }

    /// Corrects the list of a database with the entries that it has applied. While a starting etcd
    /// replays its log, raft's configuration in the database is older than the list. So a member
    /// that seems mislisted is a voter if it was promoted before any update.
    pub fn confirm_promotions<'a>(&mut self, applied: impl Iterator<Item = &'a Entry>) {
        let mut updated = BTreeSet::new();
        for entry in applied {
            updated.extend(updated_member(entry));
            if let Some(id) = promoted_member(entry).filter(|id| !updated.contains(id))
                && let Some(known) = self.known.get_mut(&id)
            {
                known.is_mislisted = false;
            }
        }
    }

    /// The list from a v2 store in JSON, whose snapshot has these learners in raft's configuration.
    /// Fails if clients have written keys through the v2 API.
    pub fn of_v2(store: &[u8], learners: &[u64]) -> anyhow::Result<Self> {
        let store: Value = serde_json::from_slice(store).map_err(|error| parse_error(&error))?;
        let root = &store["Root"];
        if children(root, &V2_KEYSPACE).next().is_some() {
            bail!(request::V2_KEYS);
        }
        let mut members = Self::default();
        for (name, node) in children(root, &MEMBERS) {
            let text = |part: &str| node["Children"][part]["Value"].as_str();
            let mut found = member(text("raftAttributes").unwrap_or_default().as_bytes())?;
            if let Some(published) = text("attributes") {
                let published = member(published.as_bytes())?;
                (found.name, found.client_urls) = (published.name, published.client_urls);
            }
            members.known.insert(id(name.as_bytes())?, found);
        }
        for (name, _) in children(root, &REMOVED) {
            members.removed.insert(id(name.as_bytes())?);
        }
        members.set_raft_learners(learners);
        Ok(members)
    }

    /// Applies an entry for which [`affects_members`] is true. Returns false if, by etcd's rules,
    /// the entry changes nothing.
    pub fn apply(&mut self, entry: &Entry, learners_max: u64) -> anyhow::Result<bool> {
        match entry.r#type() {
            EntryType::EntryNormal => {
                let published = request::published_attributes(&entry.data);
                Ok(published
                    .map(|(id, published)| self.set_attributes(id, published))
                    .is_some())
            }
            EntryType::EntryConfChange => {
                let change: ConfChange = decode("a membership change", &entry.data)?;
                self.change(&change, learners_max)
            }
            EntryType::EntryConfChangeV2 => Err(anyhow!(
                "entry {} contains a membership change of an unsupported kind",
                entry.index
            )),
        }
    }

    /// Applies an entry that etcd has applied too. The log doesn't show how etcd has listed an
    /// updated learner, and so whether it has accepted a later promotion. `stored` reads the list in
    /// etcd's database, which shows both.
    pub fn replay(
        &mut self,
        entry: &Entry,
        learners_max: u64,
        stored: impl Fn() -> anyhow::Result<Self>,
    ) -> anyhow::Result<()> {
        if let Some(id) = promoted_member(entry)
            && let Some(known) = self.known.get_mut(&id).filter(|known| known.is_mislisted)
            && stored()?.voters().contains(&id)
        {
            (known.is_learner, known.is_mislisted) = (true, false);
        }
        let learner = self.updated_learner(entry);
        if self.apply(entry, learners_max)?
            && let Some(id) = learner
            && let Some(known) = self.known.get_mut(&id)
            && stored()?.is_learner(id)
        {
            (known.is_learner, known.is_mislisted) = (true, false);
        }
        Ok(())
    }

    /// The learner whose peer URLs an entry sets.
    pub fn updated_learner(&self, entry: &Entry) -> Option<u64> {
        updated_member(entry).filter(|id| self.is_learner(*id))
    }

    fn is_learner(&self, id: u64) -> bool {
        self.known.get(&id).is_some_and(|known| known.is_learner)
    }

    fn change(&mut self, change: &ConfChange, learners_max: u64) -> anyhow::Result<bool> {
        let id = change.node_id;
        if self.removed.contains(&id) {
            return Ok(false);
        }
        match change.r#type() {
            ConfChangeType::ConfChangeRemoveNode => {
                let is_known = self.known.remove(&id).is_some();
                if is_known {
                    self.removed.insert(id);
                }
                Ok(is_known)
            }
            ConfChangeType::ConfChangeUpdateNode => {
                let new = member(&change.context)?;
                if !self.known.contains_key(&id) || self.has_url_conflict(id, &new) {
                    return Ok(false);
                }
                if let Some(known) = self.known.get_mut(&id) {
                    known.peer_urls = new.peer_urls;
                    known.is_mislisted = !known.is_voter() && !new.is_learner;
                    known.is_learner &= new.is_learner;
                }
                Ok(true)
            }
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                let new = member(&change.context)?;
                if new.is_promoted {
                    let known = self.known.get_mut(&id).filter(|known| known.is_learner);
                    return Ok(known.map(|known| known.is_learner = false).is_some());
                }
                let learners = self.known.values().filter(|known| known.is_learner).count();
                let is_refused = self.known.contains_key(&id)
                    || self.has_url_conflict(id, &new)
                    || new.is_learner && learners as u64 >= learners_max;
                if !is_refused {
                    self.known.insert(id, new);
                }
                Ok(!is_refused)
            }
        }
    }

    /// Whether another member has one of these peer URLs.
    fn has_url_conflict(&self, id: u64, new: &Member) -> bool {
        let others = self.known.iter().filter(|(other, _)| **other != id);
        let mut urls = others.flat_map(|(_, other)| &other.peer_urls);
        urls.any(|url| new.peer_urls.contains(url))
    }

    /// Sets the name and the client URLs that a member has published.
    fn set_attributes(&mut self, id: u64, published: Attributes) {
        if let Some(known) = self.known.get_mut(&id) {
            (known.name, known.client_urls) = (published.name, published.client_urls);
        }
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether this member was removed.
    pub fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// The IDs of all members except learners.
    pub fn voters(&self) -> BTreeSet<u64> {
        let voters = self.known.iter().filter(|(_, member)| member.is_voter());
        voters.map(|(id, _)| *id).collect()
    }

    /// The IDs of all removed members.
    pub fn removed(&self) -> impl Iterator<Item = u64> {
        self.removed.iter().copied()
    }

    /// The names and client URLs that the members have published.
    pub fn attributes(&self) -> impl Iterator<Item = (u64, MemberRecord)> {
        self.known.iter().map(|(id, member)| {
            let published = MemberRecord {
                name: member.name.clone(),
                client_urls: member.client_urls.clone(),
                ..MemberRecord::default()
            };
            (*id, published)
        })
    }

    /// The membership for an entry of our log. It leaves out names and client URLs, so that all
    /// members create the same entry, even if some have applied more entries than others.
    pub fn membership(&self) -> Membership {
        let ids: Vec<u64> = self.voters().into_iter().collect();
        let nodes = self.known.iter().map(|(id, member)| Node {
            id: *id,
            peer_urls: member.peer_urls.clone(),
            ..Node::default()
        });
        let configs = (!ids.is_empty()).then_some(VoterSet { ids });
        Membership {
            configs: configs.into_iter().collect(),
            nodes: nodes.collect(),
        }
    }

    /// The membership record for a store whose last applied entry is the given one.
    pub fn stored(&self, LogMark { term, index }: LogMark) -> Bytes {
        let stored = StoredMembership {
            log_id: Some(LogId { term, index }),
            membership: Some(self.membership()),
        };
        stored.encode_to_vec().into()
    }
}

/// Raft's configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Votes {
    voters: Vec<u64>,
    learners: Vec<u64>,
}

/// The children of a node in the v2 store.
fn children<'a>(root: &'a Value, path: &[&str]) -> impl Iterator<Item = (&'a String, &'a Value)> {
    let node = path.iter().fold(root, |node, part| &node["Children"][part]);
    node["Children"].as_object().into_iter().flatten()
}

fn member(json: &[u8]) -> anyhow::Result<Member> {
    serde_json::from_slice(json).map_err(|error| parse_error(&error))
}

fn id(hex: &[u8]) -> anyhow::Result<u64> {
    let text = std::str::from_utf8(hex).ok();
    let id = text.and_then(|text| u64::from_str_radix(text, 16).ok());
    id.ok_or_else(|| anyhow!("a member ID is not a number"))
}

fn parse_error(error: &serde_json::Error) -> anyhow::Error {
    anyhow!("the member list can't be read: {error}")
}

#[cfg(test)]
pub(super) mod tests;
