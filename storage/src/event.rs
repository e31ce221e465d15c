//! Types that describe changes. Changes to keys come from an applied entry or from the history.
//! Changes to other replicated state have a separate type.

use crate::{
    ids::{LeaseId, Revision},
    lease::LeaseInfo,
};
use bytes::Bytes;
use sternpost_proto::mvccpb;

/// The memory of an event besides its key and value.
const EVENT_BYTES: usize = 128;

/// A single change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The revision of the change. Clients see only its `main` part.
    pub revision: Revision,
    /// The key that changed.
    pub key: Bytes,
    /// The put or delete.
    pub change: Change,
    /// The version that this change replaced or deleted, if the key existed.
    /// [`crate::ReadView::previous`] reads its value.
    pub previous: Option<Revision>,
}

/// A put or a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The key was written.
    Put {
        /// The new value.
        value: Bytes,
        /// The revision that created the key.
        create_revision: i64,
        /// The number of writes since the key was created, starting at 1.
        version: i64,
        /// The lease that the key is attached to; 0 for none.
        lease: i64,
    },
    /// The key was deleted.
    Delete,
}

impl Event {
    /// Returns the key-value pair that etcd would send in this event. For a delete, only `key` and
    /// `mod_revision` are set.
    pub fn key_value(&self) -> mvccpb::KeyValue {
        let mut kv = mvccpb::KeyValue {
            key: self.key.clone(),
            mod_revision: self.revision.main,
            ..Default::default()
        };
        if let Change::Put {
            value,
            create_revision,
            version,
            lease,
        } = &self.change
        {
            kv.value = value.clone();
            kv.create_revision = *create_revision;
            kv.version = *version;
            kv.lease = *lease;
        }
        kv
    }

    /// Whether the key was deleted.
    pub fn is_delete(&self) -> bool {
        matches!(self.change, Change::Delete)
    }

    /// Whether the key was created.
    pub fn is_create(&self) -> bool {
        matches!(self.change, Change::Put { version: 1, .. })
    }
}

/// All events of one revision, in order. They are delivered together, unless a
/// watcher requests fragments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionEvents {
    /// The revision.
    pub revision: i64,
    /// The events, sorted by their sub-revision (`revision.sub`).
    pub events: Vec<Event>,
}

impl RevisionEvents {
    /// Roughly the memory of the events.
    pub fn bytes(&self) -> usize {
        let of_event = |event: &Event| match &event.change {
            Change::Put { value, .. } => event.key.len() + value.len(),
            Change::Delete => event.key.len(),
        };
        self.events.len() * EVENT_BYTES + self.events.iter().map(of_event).sum::<usize>()
    }
}

/// A change to replicated state other than keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// A lease was granted.
    LeaseGranted(LeaseInfo),
    /// A lease was revoked or has expired.
    LeaseRevoked(LeaseId),
    /// A lease's checkpoint (its stored remaining TTL) was set or removed. If it was removed,
    /// `remaining_secs` is 0.
    LeaseCheckpointed(LeaseInfo),
    /// The active alarms changed.
    Alarms,
    /// Members, their attributes or the cluster version changed.
    Members,
    /// Users, roles or the authentication status changed.
    Auth,
    /// The rules that limit clients and prefixes changed.
    Limits,
    /// A user has logged in; the value is the index of the login entry. The stored state is
    /// unchanged.
    LoggedIn(u64),
    /// The compact revision was raised.
    Compacted(i64),
    /// The revision has jumped to this one, which has no events.
    Raised(i64),
}
