//! Reliable: a watch receives every matching event, and no others.

use super::super::change_log::ChangeLog;
use super::super::watch::Watch;
use crate::history::event::{revision, without_previous};
use sternpost_proto::mvccpb::Event;

/// Finds the first difference between the received events and the history.
#[must_use]
pub fn check(watch: &Watch, change_log: &ChangeLog) -> Vec<String> {
    let received: Vec<Event> = watch.events().map(without_previous).collect();
    let Some(last) = received.last().map(revision) else {
        return Vec::new();
    };
    let happened: Vec<&Event> = change_log
        .between(watch.first(), last)
        .filter(|event| watch.options.wants(event))
        .collect();
    let same = received
        .iter()
        .zip(&happened)
        .take_while(|(received, happened)| *received == **happened);
    let at = same.count();
    if at == received.len() && at == happened.len() {
        return Vec::new();
    }
    vec![format!(
        "{}: received {:?}, expected {:?}",
        watch.who,
        received.get(at),
        happened.get(at)
    )]
}
