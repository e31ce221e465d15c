//! Filtered: a watch receives only the events and fields that its options ask for.

use super::super::watch::Watch;

/// Finds events that don't match the options, and `prev_kv` that was not requested.
#[must_use]
pub fn check(watch: &Watch) -> Vec<String> {
    let unwanted = watch.events().filter(|event| {
        !watch.options.wants(event) || (event.prev_kv.is_some() && !watch.options.previous)
    });
    unwanted
        .map(|event| format!("{}: {:?} received {event:?}", watch.who, watch.options))
        .collect()
}
