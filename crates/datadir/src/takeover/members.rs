//! The member list in etcd's data, and how log entries change it.
//!
//! Since version 3.6, etcd's database contains the list. In older versions, the list is in the v2
//! store, which is saved in the newest snapshot file, and later changes are in the log. The
//! database of an older version may still list members that were removed long ago.

use super::{frames::decode, request};
use crate::snapshot::File;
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
    #[serde(rename = "isLearner")]
    is_learner: bool,
    name: String,
    #[serde(rename = "clientURLs", deserialize_with = "list")]
    client_urls: Vec<String>,
    /// Whether a membership change promotes this member from a learner to a voting member.
    #[serde(rename = "isPromote")]
    is_promoted: bool,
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

/// The member whose peer URLs an entry sets. If it is a learner, older patch releases of etcd list
/// it as a voter afterwards, and newer ones don't. The log doesn't show which of them wrote it.
pub fn updated_member(entry: &Entry) -> Option<u64> {
    let change = ConfChange::decode(&entry.data[..]).ok()?;
    let is_update = entry.r#type() == EntryType::EntryConfChange
        && change.r#type() == ConfChangeType::ConfChangeUpdateNode;
    is_update.then_some(change.node_id)
}

impl Members {
    /// The list from the database of etcd 3.6 or newer.
    pub fn of_database(file: &File) -> Result<Self, String> {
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
        Ok(members)
    }

    /// The list from a v2 store in JSON. Fails if clients have written keys through the v2 API.
    pub fn of_v2(store: &[u8]) -> Result<Self, String> {
        let store: Value = serde_json::from_slice(store).map_err(|error| parse_error(&error))?;
        let root = &store["Root"];
        if children(root, &V2_KEYSPACE).next().is_some() {
            return Err(request::V2_KEYS.to_owned());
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
        Ok(members)
    }

    /// Applies an entry for which [`affects_members`] is true. Returns false if, by etcd's rules,
    /// the entry changes nothing.
    pub fn apply(&mut self, entry: &Entry, learners_max: u64) -> Result<bool, String> {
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
            EntryType::EntryConfChangeV2 => Err(format!(
                "entry {} contains a membership change of an unsupported kind",
                entry.index
            )),
        }
    }

    /// Applies an entry that etcd has applied too. `stored` reads the list in etcd's database, which
    /// shows whether an updated learner has remained one.
    pub fn replay(
        &mut self,
        entry: &Entry,
        learners_max: u64,
        stored: impl FnOnce() -> Result<Self, String>,
    ) -> Result<(), String> {
        let learner = updated_member(entry).filter(|id| self.is_learner(*id));
        if self.apply(entry, learners_max)?
            && let Some(id) = learner
            && let Some(known) = self.known.get_mut(&id)
        {
            known.is_learner = stored()?.is_learner(id);
        }
        Ok(())
    }

    fn is_learner(&self, id: u64) -> bool {
        self.known.get(&id).is_some_and(|known| known.is_learner)
    }

    fn change(&mut self, change: &ConfChange, learners_max: u64) -> Result<bool, String> {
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
                    known.is_learner = new.is_learner;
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
        let voters = self.known.iter().filter(|(_, member)| !member.is_learner);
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

/// The voters in raft's configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Votes {
    voters: Vec<u64>,
}

/// The children of a node in the v2 store.
fn children<'a>(root: &'a Value, path: &[&str]) -> impl Iterator<Item = (&'a String, &'a Value)> {
    let node = path.iter().fold(root, |node, part| &node["Children"][part]);
    node["Children"].as_object().into_iter().flatten()
}

fn member(json: &[u8]) -> Result<Member, String> {
    serde_json::from_slice(json).map_err(|error| parse_error(&error))
}

fn id(hex: &[u8]) -> Result<u64, String> {
    let text = std::str::from_utf8(hex).ok();
    let id = text.and_then(|text| u64::from_str_radix(text, 16).ok());
    id.ok_or_else(|| "a member ID is not a number".to_owned())
}

fn parse_error(error: &serde_json::Error) -> String {
    format!("the member list can't be read: {error}")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const STORE: &str = r#"{"Root":{"Children":{"0":{"Children":{
        "members":{"Children":{"a":{"Children":{
            "attributes":{"Value":"{\"name\":\"m1\",\"clientURLs\":[\"http://c\"]}","Children":null},
            "raftAttributes":{"Value":"{\"peerURLs\":[\"http://a\"]}","Children":null}}}}},
        "removed_members":{"Children":{"f":{"Value":"removed","Children":null}}}}},
        "1":{"Children":{}}}}}"#;

    pub fn change(kind: ConfChangeType, node_id: u64, context: &str) -> Entry {
        let change = ConfChange {
            r#type: kind.into(),
            node_id,
            context: Bytes::copy_from_slice(context.as_bytes()),
        };
        Entry {
            r#type: EntryType::EntryConfChange.into(),
            data: change.encode_to_vec().into(),
            ..Entry::default()
        }
    }

    #[test]
    fn membership_changes_follow_etcd_rules() {
        use ConfChangeType::{
            ConfChangeAddLearnerNode as Learner, ConfChangeAddNode as Add,
            ConfChangeRemoveNode as Remove, ConfChangeUpdateNode as Update,
        };
        let mut members = Members::of_v2(STORE.as_bytes()).unwrap();
        let learner = r#"{"id":11,"peerURLs":["http://b"],"isLearner":true}"#;
        for (entry, changes) in [
            (change(Add, 15, r#"{"peerURLs":["http://f"]}"#), false),
            (change(Add, 11, r#"{"peerURLs":["http://a"]}"#), false),
            (change(Learner, 11, learner), true),
            (
                change(Learner, 12, r#"{"peerURLs":["http://c"],"isLearner":true}"#),
                false,
            ),
            (
                change(Add, 11, r#"{"id":11,"peerURLs":null,"isPromote":true}"#),
                true,
            ),
            (
                change(Add, 11, r#"{"id":11,"peerURLs":null,"isPromote":true}"#),
                false,
            ),
            (change(Update, 11, r#"{"peerURLs":["http://a"]}"#), false),
            (change(Update, 11, r#"{"peerURLs":["http://d"]}"#), true),
            (change(Remove, 12, ""), false),
            (change(Remove, 10, ""), true),
        ] {
            assert_eq!(members.apply(&entry, 1), Ok(changes), "{entry:?}");
        }
        let removed: Vec<u64> = members.removed().collect();
        assert_eq!(removed, [10, 15]);
        let left = members.membership();
        assert_eq!(left.configs[0].ids, [11]);
        assert_eq!(left.nodes[0].peer_urls, ["http://d"]);
    }

    #[test]
    fn an_updated_learner_has_the_role_that_etcd_stored() {
        let with = |context| {
            let mut members = Members::default();
            let added = change(ConfChangeType::ConfChangeAddLearnerNode, 11, context);
            members.apply(&added, 1).unwrap();
            members
        };
        let learner = with(r#"{"isLearner":true}"#);
        let update = change(ConfChangeType::ConfChangeUpdateNode, 11, "{}");
        for stored in [learner.clone(), with("{}")] {
            let mut members = learner.clone();
            members.replay(&update, 1, || Ok(stored.clone())).unwrap();
            assert_eq!(members, stored);
        }
    }

    #[test]
    fn store_with_v2_keys_is_refused() {
        let store = STORE.replace(
            r#""1":{"Children":{}}"#,
            r#""1":{"Children":{"k":{"Value":"v"}}}"#,
        );
        assert_eq!(
            Members::of_v2(store.as_bytes()),
            Err(request::V2_KEYS.to_owned())
        );
    }
}
