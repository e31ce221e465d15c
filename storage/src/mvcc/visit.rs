//! Key versions that are borrowed from the store. A read passes them to its caller.

use crate::{error::Fault, ids::Revision, schema::rows::Header};
use bytes::Bytes;
use std::ops::ControlFlow;
use sternpost_proto::mvccpb;

/// A version of a key, borrowed from the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Version<'a> {
    pub key: &'a [u8],
    pub header: Header,
    /// Meaningful only if the read requested values.
    pub value: &'a [u8],
}

impl<'a> Version<'a> {
    /// Borrows the version from a message.
    pub(crate) fn of(kv: &'a mvccpb::KeyValue) -> Self {
        Self {
            key: &kv.key,
            header: Header {
                create_revision: kv.create_revision,
                modified: Revision::new(kv.mod_revision, 0),
                version: kv.version,
                lease: kv.lease,
            },
            value: &kv.value,
        }
    }

    /// Copies the version into a message. The caller has already copied the key.
    pub(crate) fn to_kv(self, key: Bytes) -> mvccpb::KeyValue {
        key_value(key, &self.header, Bytes::copy_from_slice(self.value))
    }
}

/// Creates etcd's message for a version.
pub(crate) fn key_value(key: Bytes, header: &Header, value: Bytes) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key,
        create_revision: header.create_revision,
        mod_revision: header.modified.main,
        version: header.version,
        value,
        lease: header.lease,
    }
}

/// Called for each key; `Break` ends the walk.
pub(crate) type Visit<'v> = dyn FnMut(Version<'_>) -> Result<ControlFlow<()>, Fault> + 'v;

/// Whether a read needs values. Reading a large value takes an additional lookup. So does reading
/// the value or the lease of an old version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Values {
    Load,
    /// No values, but the lease of every version.
    LeaseOnly,
    /// No values, and no leases of old versions.
    Skip,
}

impl Values {
    pub(crate) fn wanted(wanted: bool) -> Self {
        if wanted { Self::Load } else { Self::Skip }
    }
}
