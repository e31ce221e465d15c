//! The replicated state other than keys and leases: alarms, members, cluster version, users and
//! roles. This state is small, so the writer keeps it in memory and includes it in every view (read
//! snapshot of the store).

use crate::{
    auth::AuthStore,
    backend::{Read, get_owned, prefix_end},
    error::Fault,
    etcd_rules::{EtcdMembers, EtcdRules},
    feature_level,
    ids::MemberId,
    limits::Limits,
    schema::{
        Family, corrupt,
        meta::{self, TakeoverTerms},
    },
};
use bytes::Bytes;
use prost::Message as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use sternpost_proto::{
    etcdserverpb as pb,
    internal::{Lineage, MemberRecord, RevisionJumps, StoredMembership, TermSpan, Timeline},
};

/// The replicated state other than keys and leases. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterState {
    /// Active alarms, sorted by member and type.
    pub alarms: Arc<Vec<pb::AlarmMember>>,
    /// Under the rules of etcd 3.5, a type of alarm that is active but blocks nothing.
    pub lifted_alarm: Option<pb::AlarmType>,
    /// Members, sorted by ID.
    pub members: Arc<Vec<(MemberId, MemberRecord)>>,
    /// The attributes that members have published, by member ID.
    pub attributes: Arc<BTreeMap<MemberId, MemberRecord>>,
    /// Removed members, whose IDs must never be reused.
    pub removed: Arc<BTreeSet<MemberId>>,
    pub version: Option<Arc<str>>,
    /// The feature level, if it was ever raised.
    pub raised_level: Option<u32>,
    /// The target version of a downgrade in progress.
    pub downgrade: Option<Arc<str>>,
    /// The membership as received in the log: an encoded `internal::StoredMembership`.
    pub membership: Option<Bytes>,
    /// Users and roles.
    pub auth: Arc<AuthStore>,
    /// While there may be etcd members, the state digest (a rolling checksum of all changes) can't be
    /// compared, because each member has started it at its own takeover.
    pub etcd_members: EtcdMembers,
    /// The terms at which etcd's raft log ended, if the data was migrated from etcd.
    pub takeover_terms: Option<TakeoverTerms>,
    /// The cluster's timeline, followed by its ancestors.
    pub lineage: Arc<[Timeline]>,
    /// The terms of the applied entries. The newest one is as of its first entry.
    pub terms: Arc<[TermSpan]>,
    /// The index of the last write that needs no revision.
    pub last_keyless_write: u64,
    /// The last terms of the states that the data was restored from.
    pub inherited_terms: Arc<[TermSpan]>,
    /// The ID of the proposal that completed the takeover from etcd, or 0.
    pub takeover_id: u64,
    /// The jumps of the revision.
    pub jumps: Arc<RevisionJumps>,
    /// The rules that limit clients and prefixes.
    pub limits: Limits,
}

impl ClusterState {
    /// Loads the state from the column family `meta`.
    pub(crate) fn load(read: &dyn Read) -> Result<Self, Fault> {
        let history = crate::terms::load(read)?;
        let mut state = Self {
            raised_level: feature_level::load(read)?,
            alarms: Arc::new(load_alarms(read)?),
            lifted_alarm: load_lifted_alarm(read)?,
            attributes: Arc::new(load_attributes(read)?),
            removed: Arc::new(load_removed(read)?),
            membership: get_owned(read, Family::Meta, meta::MEMBERSHIP)?.map(Bytes::from),
            auth: Arc::new(AuthStore::load(read)?),
            etcd_members: EtcdMembers::of_row(
                get_owned(read, Family::Meta, meta::ETCD_MEMBERS)?.as_deref(),
            ),
            lineage: load_lineage(read)?.into(),
            terms: history.applied.into(),
            last_keyless_write: history.last_keyless_write,
            inherited_terms: history.inherited.into(),
            takeover_id: history.takeover,
            jumps: Arc::new(crate::jumps::load(read)?),
            limits: Limits::load(read)?,
            ..Self::default()
        };
        let takeover_terms = get_owned(read, Family::Meta, meta::TAKEOVER_TERMS)?;
        state.takeover_terms = takeover_terms
            .map(|row| TakeoverTerms::decode(&row))
            .transpose()?;
        state.version = load_version(read, meta::CLUSTER_VERSION)?;
        state.downgrade = load_version(read, meta::DOWNGRADE)?;
        if let Some(bytes) = &state.membership {
            let stored = StoredMembership::decode(bytes.clone())
                .map_err(|error| corrupt(Family::Meta, meta::MEMBERSHIP, &error.to_string()))?;
            state.members = Arc::new(members(&stored, &state.attributes));
        }
        Ok(state)
    }

    /// The version of the rules by which commands are applied.
    pub(crate) fn feature_level(&self) -> u32 {
        self.raised_level.unwrap_or(feature_level::FIRST)
    }

    /// The version of etcd whose rules are in force. The level rises only without etcd members.
    pub(crate) fn etcd_rules(&self) -> Option<EtcdRules> {
        if self.feature_level() >= feature_level::ETCD_RULES {
            return Some(EtcdRules::V3_7);
        }
        (self.etcd_members == EtcdMembers::Followed).then(|| EtcdRules::of(self.version.as_deref()))
    }

    /// Whether any member has raised this alarm.
    pub(crate) fn has_alarm(&self, kind: pb::AlarmType) -> bool {
        self.alarms.iter().any(|alarm| alarm.alarm == kind as i32)
    }
}

fn load_lineage(read: &dyn Read) -> Result<Vec<Timeline>, Fault> {
    let row = get_owned(read, Family::Meta, meta::LINEAGE)?.unwrap_or_default();
    let lineage = Lineage::decode(&row[..]);
    let lineage =
        lineage.map_err(|error| corrupt(Family::Meta, meta::LINEAGE, &error.to_string()))?;
    Ok(lineage.timelines)
}

/// Returns the members of a membership. Attributes that a member has published
/// since it joined take precedence over those in the membership.
pub(crate) fn members(
    stored: &StoredMembership,
    attributes: &BTreeMap<MemberId, MemberRecord>,
) -> Vec<(MemberId, MemberRecord)> {
    let Some(membership) = &stored.membership else {
        return Vec::new();
    };
    let votes = |id: u64| {
        membership
            .configs
            .iter()
            .any(|config| config.ids.contains(&id))
    };
    let mut all: Vec<_> = membership
        .nodes
        .iter()
        .map(|node| {
            let published = attributes.get(&MemberId(node.id));
            let votes = votes(node.id);
            let record = MemberRecord {
                name: published
                    .map_or(&node.name, |published| &published.name)
                    .clone(),
                peer_urls: node.peer_urls.clone(),
                client_urls: published
                    .map_or(&node.client_urls, |published| &published.client_urls)
                    .clone(),
                is_learner: !votes && !node.joining,
                is_joining: !votes && node.joining,
            };
            (MemberId(node.id), record)
        })
        .collect();
    all.sort_by_key(|(id, _)| *id);
    all
}

fn load_version(read: &dyn Read, key: &[u8]) -> Result<Option<Arc<str>>, Fault> {
    let Some(row) = get_owned(read, Family::Meta, key)? else {
        return Ok(None);
    };
    let text = String::from_utf8(row);
    let text = text.map_err(|_| corrupt(Family::Meta, key, "version is not valid UTF-8"))?;
    Ok(Some(text.into()))
}

/// Returns the part of a membership that the state digest covers: everything but the names. When a
/// cluster is bootstrapped, each member reads the names of its peers from its own flags, so members
/// may disagree on the names. The names that members publish later are included in the digest.
pub(crate) fn without_names(mut stored: StoredMembership) -> Vec<u8> {
    let nodes = stored.membership.iter_mut().flat_map(|it| &mut it.nodes);
    nodes.for_each(|node| node.name.clear());
    stored.encode_to_vec()
}

fn load_alarms(read: &dyn Read) -> Result<Vec<pb::AlarmMember>, Fault> {
    let mut alarms = Vec::new();
    scan_prefix(read, meta::ALARM, &mut |key, _| {
        let (member_id, alarm) = meta::decode_alarm(key)?;
        alarms.push(pb::AlarmMember { member_id, alarm });
        Ok(())
    })?;
    Ok(alarms)
}

fn load_lifted_alarm(read: &dyn Read) -> Result<Option<pb::AlarmType>, Fault> {
    let Some(row) = get_owned(read, Family::Meta, meta::LIFTED_ALARM)? else {
        return Ok(None);
    };
    let kind = str::from_utf8(&row).ok();
    let kind = kind.and_then(pb::AlarmType::from_str_name);
    let unknown = || corrupt(Family::Meta, meta::LIFTED_ALARM, "not a type of alarm");
    kind.map(Some).ok_or_else(unknown)
}

fn load_attributes(read: &dyn Read) -> Result<BTreeMap<MemberId, MemberRecord>, Fault> {
    let mut all = BTreeMap::new();
    scan_prefix(read, meta::ATTRIBUTES, &mut |key, row| {
        let record = MemberRecord::decode(row)
            .map_err(|error| corrupt(Family::Meta, key, &error.to_string()))?;
        all.insert(meta::decode_member(key)?, record);
        Ok(())
    })?;
    Ok(all)
}

fn load_removed(read: &dyn Read) -> Result<BTreeSet<MemberId>, Fault> {
    let mut all = BTreeSet::new();
    scan_prefix(read, meta::REMOVED, &mut |key, _| {
        all.insert(meta::decode_member(key)?);
        Ok(())
    })?;
    Ok(all)
}

type VisitRow<'v> = dyn FnMut(&[u8], &[u8]) -> Result<(), Fault> + 'v;

fn scan_prefix(read: &dyn Read, prefix: u8, visit: &mut VisitRow<'_>) -> Result<(), Fault> {
    let mut scan = read.scan(Family::Meta, &[prefix], prefix_end(&[prefix]).as_deref())?;
    while let Some((key, row)) = scan.item() {
        visit(key, row)?;
        scan.advance()?;
    }
    Ok(())
}
