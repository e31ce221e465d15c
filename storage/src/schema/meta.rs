//! The rows of the column family `meta`. The first byte of a key is the type of the row.

use super::{Family, corrupt, varint};
use crate::{
    error::Fault,
    ids::{LeaseId, LogMark, MemberId, Revision},
};

/// The format number, in four big-endian bytes. Written before anything else.
pub(crate) const FORMAT: &[u8] = b"F";
/// [`StateRow`].
pub(crate) const STATE: &[u8] = b"S";
/// The membership as received in the log: an encoded `internal::StoredMembership`.
pub(crate) const MEMBERSHIP: &[u8] = b"M";
/// The cluster version as text.
pub(crate) const CLUSTER_VERSION: &[u8] = b"V";
/// The feature level, in four big-endian bytes. Exists only above the first level.
pub(crate) const FEATURE_LEVEL: &[u8] = b"L";
/// The target version of a downgrade, as text.
pub(crate) const DOWNGRADE: &[u8] = b"W";

/// The position of the last entry in the snapshot that was installed from another member, encoded
/// by [`installed`]. The row is written after the snapshot has been verified.
pub(crate) const INSTALLED: &[u8] = b"I";
/// `internal::AuthStatusRecord`; written with the first user or role.
pub(crate) const AUTH: &[u8] = b"A";
/// [`crate::EtcdMembers`]. Exists only while there may be some.
pub(crate) const ETCD_MEMBERS: &[u8] = b"D";
/// [`TakeoverTerms`]. Exists only if the data was migrated from etcd.
pub(crate) const TAKEOVER_TERMS: &[u8] = b"E";
/// The name of a type of alarm that is active but blocks nothing. Exists only beside etcd 3.5.
pub(crate) const LIFTED_ALARM: &[u8] = b"O";
/// `internal::Lineage`. Not part of the state digest.
pub(crate) const LINEAGE: &[u8] = b"T";
/// `internal::History`, without logged terms. Not part of the state digest.
pub(crate) const TERMS: &[u8] = b"H";
/// `internal::RevisionJumps`. Exists only from feature level 4 on. Not part of the state digest.
pub(crate) const JUMPS: &[u8] = b"J";
/// `sternpostpb::LimitRules`. Exists only while there are rules.
pub(crate) const LIMITS: &[u8] = b"Q";

/// Prefix of alarm rows, followed by the member ID and the alarm type.
pub(crate) const ALARM: u8 = b'a';
/// Prefix of count block rows, followed by the first key of the block. Each row holds the number of
/// live keys in one block (a range of consecutive keys).
pub(crate) const COUNT: u8 = b'b';
/// Prefix of the rows that attach keys to leases. The lease ID and the attached key follow the
/// prefix.
pub(crate) const LEASE_KEY: u8 = b'k';
/// Prefix of lease rows, followed by the lease ID.
pub(crate) const LEASE: u8 = b'l';
/// Prefix of role rows (`internal::RoleRecord`), followed by the name.
pub(crate) const ROLE: u8 = b'p';
/// Prefix of the rows with the size of a prefix (`sternpostpb::PrefixSize`), followed by that prefix.
const PREFIX_SIZE: u8 = b'q';
/// Prefix of the rows of removed members, followed by the member ID.
pub(crate) const REMOVED: u8 = b'r';
/// Prefix of the rows that hold a member's published attributes (`internal::MemberRecord`). The
/// member ID follows the prefix.
pub(crate) const ATTRIBUTES: u8 = b't';
/// Prefix of user rows (`internal::UserRecord`), followed by the name.
pub(crate) const USER: u8 = b'u';

/// Whether a row can change without a change of the data: by an election, a restart, an upgrade or
/// a received snapshot.
pub(crate) fn is_bookkeeping(key: &[u8]) -> bool {
    [
        FORMAT,
        STATE,
        FEATURE_LEVEL,
        INSTALLED,
        ETCD_MEMBERS,
        LINEAGE,
        TERMS,
        JUMPS,
    ]
    .contains(&key)
}

/// For data migrated from etcd: the terms at which etcd's raft log ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TakeoverTerms {
    /// The term of the last entry known to be committed.
    pub committed_term: u64,
    /// The term of the last entry. By raft's voting rule, a member can vote for this log's owner
    /// only if its own log doesn't end in a higher term. So no such member has a committed entry
    /// with a term above this one.
    pub last_term: u64,
}

impl TakeoverTerms {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut row = Vec::with_capacity(4);
        varint::put(&mut row, self.committed_term);
        varint::put(&mut row, self.last_term);
        row
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, Fault> {
        let mut rest = row;
        let mut number = || varint::take(&mut rest);
        match (number(), number()) {
            (Some(committed_term), Some(last_term)) => Ok(Self {
                committed_term,
                last_term,
            }),
            _ => Err(corrupt(Family::Meta, TAKEOVER_TERMS, "expected two terms")),
        }
    }
}

/// The numbers that change with every batch of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StateRow {
    pub applied: Option<LogMark>,
    pub revision: i64,
    pub compact_revision: i64,
    /// The first event that the current compaction has not processed.
    pub compaction_position: Revision,
    /// The last compact revision whose obsolete rows have all been deleted; -1 for none.
    pub finished_compaction: i64,
    pub digest: u32,
}

impl Default for StateRow {
    fn default() -> Self {
        Self {
            applied: None,
            revision: 1,
            compact_revision: -1,
            compaction_position: Revision::default(),
            finished_compaction: -1,
            digest: 0,
        }
    }
}

impl StateRow {
    /// Appends the encoded row.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.applied.is_some()));
        let applied = self.applied.unwrap_or_default();
        varint::put(out, applied.term);
        varint::put(out, applied.index);
        varint::put_signed(out, self.revision);
        varint::put_signed(out, self.compact_revision);
        varint::put_signed(out, self.compaction_position.main);
        varint::put_signed(out, self.compaction_position.sub);
        varint::put_signed(out, self.finished_compaction);
        varint::put(out, u64::from(self.digest));
    }

    /// Decodes the row.
    pub(crate) fn decode(row: &[u8]) -> Result<Self, Fault> {
        Self::split(row)
            .ok_or_else(|| corrupt(Family::Meta, STATE, "truncated or invalid state row"))
    }

    fn split(mut row: &[u8]) -> Option<Self> {
        let (&any, rest) = row.split_first()?;
        row = rest;
        let applied = LogMark {
            term: varint::take(&mut row)?,
            index: varint::take(&mut row)?,
        };
        let state = Self {
            applied: (any == 1).then_some(applied),
            revision: varint::take_signed(&mut row)?,
            compact_revision: varint::take_signed(&mut row)?,
            compaction_position: Revision::new(
                varint::take_signed(&mut row)?,
                varint::take_signed(&mut row)?,
            ),
            finished_compaction: varint::take_signed(&mut row)?,
            digest: u32::try_from(varint::take(&mut row)?).ok()?,
        };
        let valid = state.revision >= 1
            && (-1..=state.revision).contains(&state.compact_revision)
            && (-1..=state.compact_revision).contains(&state.finished_compaction)
            && state.compaction_position >= Revision::default();
        (any <= 1 && row.is_empty() && valid).then_some(state)
    }
}

/// Decodes the value of [`FORMAT`]. Fails if this version doesn't support the format.
pub(crate) fn check_format(row: &[u8]) -> Result<u32, Fault> {
    let invalid = |detail| Err(corrupt(Family::Meta, FORMAT, detail));
    let supported = super::FORMAT;
    match row.try_into().map(u32::from_be_bytes) {
        Err(_) => invalid("format is not a number"),
        Ok(0) => invalid("format 0 is invalid"),
        Ok(found) if found > supported => Err(Fault::Format { found, supported }),
        Ok(found) => Ok(found),
    }
}

/// Encodes the value of [`INSTALLED`].
pub(crate) fn installed(mark: LogMark) -> Vec<u8> {
    let mut out = Vec::new();
    varint::put(&mut out, mark.term);
    varint::put(&mut out, mark.index);
    out
}

/// Decodes the value of [`INSTALLED`].
pub(crate) fn decode_installed(mut row: &[u8]) -> Result<LogMark, Fault> {
    let mut take = || varint::take(&mut row);
    match (take(), take()) {
        (Some(term), Some(index)) if row.is_empty() => Ok(LogMark { term, index }),
        _ => Err(corrupt(Family::Meta, INSTALLED, "invalid log position")),
    }
}

/// The key of a lease. The sign bit is flipped, so that the keys sort by lease ID.
pub(crate) fn lease(id: LeaseId) -> [u8; 9] {
    numbered(LEASE, ordered(id.0))
}

/// The common prefix of the rows that attach keys to this lease.
pub(crate) fn lease_keys(id: LeaseId) -> [u8; 9] {
    numbered(LEASE_KEY, ordered(id.0))
}

/// The key of the row that attaches `key` to a lease.
pub(crate) fn lease_key(id: LeaseId, key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(9 + key.len());
    out.extend_from_slice(&lease_keys(id));
    out.extend_from_slice(key);
    out
}

/// Returns the lease ID in a [`lease`] key.
pub(crate) fn decode_lease(key: &[u8]) -> Result<LeaseId, Fault> {
    Ok(LeaseId((number(key)? ^ SIGN) as i64))
}

/// The key of a member's attributes.
pub(crate) fn attributes(id: MemberId) -> [u8; 9] {
    numbered(ATTRIBUTES, id.0)
}

/// The key of the row that marks a member as removed.
pub(crate) fn removed(id: MemberId) -> [u8; 9] {
    numbered(REMOVED, id.0)
}

/// Returns the member in an [`attributes`] or [`removed`] key.
pub(crate) fn decode_member(key: &[u8]) -> Result<MemberId, Fault> {
    Ok(MemberId(number(key)?))
}

/// The key of an alarm.
pub(crate) fn alarm(member: u64, kind: i32) -> [u8; 13] {
    let mut out = [0; 13];
    out[..9].copy_from_slice(&numbered(ALARM, member));
    out[9..].copy_from_slice(&kind.to_be_bytes());
    out
}

/// Returns the member and the type in an [`alarm`] key.
pub(crate) fn decode_alarm(key: &[u8]) -> Result<(u64, i32), Fault> {
    let parts = key
        .split_at_checked(9)
        .and_then(|(head, kind)| Some((number(head).ok()?, kind.try_into().ok()?)));
    match parts {
        Some((member, kind)) => Ok((member, i32::from_be_bytes(kind))),
        None => Err(corrupt(Family::Meta, key, "invalid alarm key")),
    }
}

/// The key of a user.
pub(crate) fn user(name: &str) -> Vec<u8> {
    named(USER, name.as_bytes())
}

/// The key of a role.
pub(crate) fn role(name: &str) -> Vec<u8> {
    named(ROLE, name.as_bytes())
}

/// Returns the name in a [`user`] or [`role`] key.
pub(crate) fn decode_name(key: &[u8]) -> Result<&str, Fault> {
    let name = key.get(1..).map(std::str::from_utf8);
    match name {
        Some(Ok(name)) => Ok(name),
        _ => Err(corrupt(Family::Meta, key, "name is not valid UTF-8")),
    }
}

/// The key of a count block.
pub(crate) fn count(first: &[u8]) -> Vec<u8> {
    named(COUNT, first)
}

/// The key of the size of a prefix that has a quota.
pub(crate) fn prefix_size(prefix: &[u8]) -> Vec<u8> {
    named(PREFIX_SIZE, prefix)
}

const SIGN: u64 = 1 << 63;

fn ordered(id: i64) -> u64 {
    id as u64 ^ SIGN
}

fn named(prefix: u8, name: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + name.len());
    out.push(prefix);
    out.extend_from_slice(name);
    out
}

fn numbered(prefix: u8, number: u64) -> [u8; 9] {
    let mut out = [prefix; 9];
    out[1..].copy_from_slice(&number.to_be_bytes());
    out
}

fn number(key: &[u8]) -> Result<u64, Fault> {
    match key.get(1..).and_then(|rest| <[u8; 8]>::try_from(rest).ok()) {
        Some(rest) => Ok(u64::from_be_bytes(rest)),
        None => Err(corrupt(Family::Meta, key, "key has no valid ID")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_round_trips() {
        let moved = StateRow {
            applied: Some(LogMark { term: 3, index: 0 }),
            revision: 900,
            compact_revision: 800,
            compaction_position: Revision::new(700, 2),
            finished_compaction: 600,
            digest: u32::MAX,
        };
        for state in [StateRow::default(), moved] {
            let mut out = Vec::new();
            state.encode(&mut out);
            assert_eq!(StateRow::decode(&out).unwrap(), state);
            assert!(StateRow::decode(&out[..out.len() - 1]).is_err());
            out.push(0);
            assert!(StateRow::decode(&out).is_err());
        }
        assert!(StateRow::decode(&[]).is_err());
        let ahead = StateRow {
            compact_revision: 2,
            ..StateRow::default()
        };
        let mut out = Vec::new();
        ahead.encode(&mut out);
        assert!(
            StateRow::decode(&out).is_err(),
            "compacted beyond the newest revision"
        );
    }

    #[test]
    fn numbered_keys_round_trip_in_order() {
        let ids = [i64::MIN, -1, 0, 1, i64::MAX].map(LeaseId);
        assert!(ids.map(lease).is_sorted());
        for id in ids {
            assert_eq!(decode_lease(&lease(id)).unwrap(), id);
            assert!(lease_key(id, b"x").starts_with(&lease_keys(id)));
        }
        assert_eq!(decode_alarm(&alarm(u64::MAX, 2)).unwrap(), (u64::MAX, 2));
        for key in [attributes(MemberId(9)), removed(MemberId(9))] {
            assert_eq!(decode_member(&key).unwrap(), MemberId(9));
        }
        assert_eq!(decode_name(&user("j\u{f6}rg")).unwrap(), "j\u{f6}rg");
        assert!(decode_name(b"u\xff").is_err());
        assert!(decode_alarm(b"a").is_err());
        assert!(decode_lease(b"l").is_err());
    }

    #[test]
    fn an_installed_mark_must_fill_its_row_exactly() {
        let mark = LogMark {
            term: 3,
            index: 900,
        };
        let mut row = installed(mark);
        assert_eq!(decode_installed(&row).unwrap(), mark);
        assert!(decode_installed(&row[..row.len() - 1]).is_err());
        row.push(0);
        assert!(decode_installed(&row).is_err());
    }
}
