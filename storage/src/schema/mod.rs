//! The format of everything that the state machine stores: the column families,
//! their keys and their values. `docs/internals/formats.md` describes the same formats in
//! prose.
//!
//! | family | key | value |
//! |---|---|---|
//! | `cur` | the user's key | the current version of a live key: header and value |
//! | `log` | revision | one event of the history |
//! | `ver` | escaped user key, inverted revision | the header of an older version, or a deletion |
//! | `meta` | one letter, then a name | everything else, see [`meta`] |
//!
//! Integers in keys are big-endian, so that the keys are in numeric order.
//! Decoders never panic: invalid bytes cause a [`Fault::Corrupt`].

pub(crate) mod etcd;
pub(crate) mod meta;
pub(crate) mod rows;
pub(crate) mod varint;

use crate::error::Fault;

/// The format that the store is written in. The rows of lower formats are valid in this one too.
pub(crate) const FORMAT: u32 = 4;

/// A column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    /// The current version of each live key. Could be rebuilt from the other families.
    Cur,
    /// The history: one row per event, by revision.
    Log,
    /// The older versions of each key, and its deletions.
    Ver,
    /// Small records: the position of the last applied entry, leases, alarms, members, and the
    /// number of keys in each key range.
    Meta,
}

impl Family {
    /// All families, in the order of their discriminants.
    pub(crate) const ALL: [Family; 4] = [Family::Cur, Family::Log, Family::Ver, Family::Meta];

    /// The name in RocksDB.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Family::Cur => "cur",
            Family::Log => "log",
            Family::Ver => "ver",
            Family::Meta => "meta",
        }
    }
}

/// Returns the fault for an invalid row.
pub(crate) fn corrupt(family: Family, key: &[u8], detail: &str) -> Fault {
    Fault::Corrupt {
        place: format!("{} {}", family.name(), hex::encode(key)),
        detail: detail.to_owned(),
    }
}
