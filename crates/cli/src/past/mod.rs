//! The past changes of keys, for `history` and `undo`: from a running cluster, and from its backups.

mod archive;
mod live;

pub use archive::ArchiveFlags;
pub use live::{Changes, Live};

use sternpost_proto::mvccpb::{Event, KeyValue, event::EventType};

/// A selection of keys.
#[derive(Clone, Debug)]
pub enum Keys {
    /// One key.
    One(Vec<u8>),
    /// All keys with a prefix.
    Prefix(Vec<u8>),
}

impl Keys {
    /// The whole store.
    pub const ALL: Self = Self::Prefix(Vec::new());

    /// Whether a key is selected.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => key == one,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }

    /// The key and the range end, as requests have them.
    fn bounds(&self) -> (Vec<u8>, Vec<u8>) {
        match self {
            Self::One(key) => (key.clone(), Vec::new()),
            Self::Prefix(prefix) => sternpost_inspect::range_of(prefix),
        }
    }
}

/// A put or a deletion of one key.
#[derive(Clone, Debug)]
pub struct Change {
    /// The key after the change. A deletion has only the key and `mod_revision`, and version 0.
    pub after: KeyValue,
    /// The key before the change, if that was asked for and is known.
    pub before: Option<KeyValue>,
}

impl Change {
    fn of(event: Event) -> Self {
        let is_deletion = event.r#type() == EventType::Delete;
        let mut after = event.kv.unwrap_or_default();
        if is_deletion {
            after.version = 0;
        }
        Self {
            after,
            before: event.prev_kv,
        }
    }

    /// The revision that made the change.
    pub fn revision(&self) -> i64 {
        self.after.mod_revision
    }

    /// Whether the key was deleted.
    pub fn is_deletion(&self) -> bool {
        self.after.version == 0
    }

    /// Whether the key didn't exist before.
    pub fn is_creation(&self) -> bool {
        self.after.version == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_after_its_last_byte_that_can_grow() {
        let table: [(&[u8], &[u8], &[u8]); 4] = [
            (b"", b"\0", b"\0"),
            (b"a/", b"a/", b"a0"),
            (b"a\xff", b"a\xff", b"b"),
            (b"\xff", b"\xff", b"\0"),
        ];
        for (prefix, key, end) in table {
            let bounds = Keys::Prefix(prefix.to_vec()).bounds();
            assert_eq!(bounds, (key.to_vec(), end.to_vec()));
        }
    }
}
