//! Accessors for watch events.

use std::collections::BTreeMap;
use sternpost_proto::mvccpb::{Event, KeyValue, event::EventType};

/// The keys at one revision.
pub type Keys = BTreeMap<Vec<u8>, KeyValue>;

/// The revision of an event.
#[must_use]
pub fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// The key and, for a put, the value.
#[must_use]
pub fn change(event: &Event) -> (String, Option<String>) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let value = event.kv.as_ref().map_or(&[][..], |kv| &kv.value);
    (text(key(event)), is_put(event).then(|| text(value)))
}

/// Whether an event is a put.
#[must_use]
pub fn is_put(event: &Event) -> bool {
    event.r#type == EventType::Put as i32
}

/// The key of an event.
#[must_use]
pub fn key(event: &Event) -> &[u8] {
    event.kv.as_ref().map_or(&[], |kv| &kv.key)
}

/// Applies an event to the keys.
pub fn apply(keys: &mut Keys, event: &Event) {
    let Some(kv) = &event.kv else { return };
    if is_put(event) {
        keys.insert(kv.key.to_vec(), kv.clone());
    } else {
        keys.remove(&kv.key[..]);
    }
}

/// Returns a copy of the event without `prev_kv`, because only some watches request that field.
#[must_use]
pub fn without_previous(event: &Event) -> Event {
    Event {
        prev_kv: None,
        ..event.clone()
    }
}
