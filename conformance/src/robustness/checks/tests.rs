//! Tests of the checks on small example histories. Each check must detect its violation and accept
//! a correct history.

mod compacted;

use super::super::change_log::ChangeLog;
use super::super::operation::{Change, OpRequest, OpResult, Operation, Put, Row};
use super::super::watch::{Response, Watch, WatchOptions};
use super::*;
use sternpost_proto::mvccpb::{Event, KeyValue, event::EventType};

/// The time at which every watch response in these tests arrives.
const SENT: u64 = 50;

/// The example history. Revision 2 puts k1=a, and revision 3 puts k2=b. Revision 4 puts k1=c and
/// deletes k2. Revision 5 puts k1=d.
fn happened() -> Vec<Event> {
    vec![
        put("k1", "a", 2, None),
        put("k2", "b", 3, None),
        put("k1", "c", 4, Some(kv("k1", "a", 2, 2, 1))),
        gone("k2", 4, Some(kv("k2", "b", 3, 3, 1))),
        put("k1", "d", 5, Some(kv("k1", "c", 2, 4, 2))),
    ]
}

fn kv(
    key: &'static str,
    value: &'static str,
    created: i64,
    modified: i64,
    version: i64,
) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: value.into(),
        create_revision: created,
        mod_revision: modified,
        version,
        lease: 0,
    }
}

fn put(key: &'static str, value: &'static str, at: i64, previous: Option<KeyValue>) -> Event {
    let created = previous.as_ref().map_or(at, |kv| kv.create_revision);
    let version = previous.as_ref().map_or(1, |kv| kv.version + 1);
    Event {
        r#type: EventType::Put as i32,
        kv: Some(kv(key, value, created, at, version)),
        prev_kv: previous,
    }
}

fn gone(key: &'static str, at: i64, previous: Option<KeyValue>) -> Event {
    Event {
        r#type: EventType::Delete as i32,
        kv: Some(kv(key, "", 0, at, 0)),
        prev_kv: previous,
    }
}

fn change_log() -> ChangeLog {
    let mut change_log = ChangeLog::default();
    assert!(change_log.merge("all", &happened()).is_empty());
    change_log
}

/// A watch of all keys with these responses. A response without events is a progress notification.
fn watch(responses: Vec<(i64, Vec<Event>)>) -> Watch {
    let responses = responses.into_iter();
    Watch {
        who: "w".into(),
        options: WatchOptions {
            start: 2,
            previous: true,
            ..WatchOptions::default()
        },
        created: 1,
        responses: responses
            .map(|(revision, events)| Response {
                at: SENT,
                revision,
                events,
            })
            .collect(),
        ..Watch::default()
    }
}

fn found(watch: &Watch) -> Vec<String> {
    found_with(watch, &[])
}

/// Runs the checks on a watch and these compactions, and returns the guarantees that are violated.
fn found_with(watch: &Watch, compactions: &[Compaction]) -> Vec<String> {
    let history = History {
        change_log: &change_log(),
        watches: std::slice::from_ref(watch),
        operations: &[],
        compactions,
    };
    let all = history.check();
    let guarantees = all.iter().filter_map(|what| what.split(':').next());
    let mut guarantees: Vec<String> = guarantees.map(str::to_owned).collect();
    guarantees.dedup();
    guarantees
}

#[test]
fn correct_watch_has_no_violations() {
    let all = happened();
    let sound = watch(vec![
        (2, all[..1].to_vec()),
        (2, Vec::new()),
        (4, all[1..4].to_vec()),
        (5, all[4..].to_vec()),
        (5, Vec::new()),
    ]);
    assert_eq!(found(&sound), Vec::<String>::new());
    let mut deletions = watch(vec![(4, vec![all[3].clone()]), (5, Vec::new())]);
    deletions.options.no_puts = true;
    assert_eq!(found(&deletions), Vec::<String>::new());
}

#[test]
fn wrong_watch_events_are_detected() {
    let all = happened();
    let swapped = watch(vec![(3, all[1..2].to_vec()), (2, all[..1].to_vec())]);
    assert!(found(&swapped).contains(&"ordered".to_owned()));
    let again = watch(vec![(2, all[..1].to_vec()), (2, all[..1].to_vec())]);
    assert!(found(&again).contains(&"unique".to_owned()));
    let torn = watch(vec![(4, all[..3].to_vec()), (4, all[3..4].to_vec())]);
    assert_eq!(found(&torn), ["atomic"]);
    let left_out = watch(vec![(2, all[..1].to_vec()), (5, all[2..].to_vec())]);
    assert_eq!(found(&left_out), ["reliable"]);
    let late = watch(vec![(5, all[1..].to_vec())]);
    assert_eq!(found(&late), ["resumable", "reliable"]);
    let mut unwanted = watch(vec![(5, all.clone())]);
    unwanted.options.no_puts = true;
    assert!(found(&unwanted).contains(&"filtered".to_owned()));
    let mut forged = all.clone();
    forged[0] = put("k1", "x", 2, None);
    assert_eq!(found(&watch(vec![(5, forged)])), ["reliable"]);
}

#[test]
fn early_or_regressing_progress_notification_is_detected() {
    let all = happened();
    let early = watch(vec![(3, Vec::new()), (5, all.clone())]);
    assert_eq!(found(&early), ["bookmarkable"]);
    let never = watch(vec![(2, all[..1].to_vec()), (5, Vec::new())]);
    assert_eq!(found(&never), ["bookmarkable"]);
    let back = watch(vec![(5, all), (5, Vec::new()), (3, Vec::new())]);
    assert_eq!(found(&back), ["bookmarkable"]);
}

#[test]
fn a_header_ahead_of_or_behind_its_events_is_detected() {
    for header in [2, 4] {
        let response = (header, happened()[..2].to_vec());
        assert_eq!(found(&watch(vec![response])), ["headers"]);
    }
}

#[test]
fn only_etcd_may_send_an_early_header_or_omit_prev_kv() {
    let mut events = happened()[..4].to_vec();
    events[2].prev_kv = None;
    let mut watch = watch(vec![(5, events)]);
    assert_eq!(found(&watch), ["headers", "previous"]);
    watch.is_from_etcd = true;
    assert_eq!(found(&watch), [""; 0]);
}

#[test]
fn wrong_prev_kv_is_detected() {
    let mut missing = happened();
    missing[2].prev_kv = None;
    assert_eq!(found(&watch(vec![(5, missing)])), ["previous"]);
    let mut older = happened();
    older[4].prev_kv = Some(kv("k1", "a", 2, 2, 1));
    assert_eq!(found(&watch(vec![(5, older)])), ["previous"]);
    let mut made_up = happened();
    made_up[0].prev_kv = Some(kv("k1", "z", 1, 1, 1));
    assert_eq!(found(&watch(vec![(5, made_up)])), ["previous"]);
}

#[test]
fn conflicting_events_and_gaps_are_detected() {
    let mut change_log = change_log();
    let other = [put("k1", "x", 2, None)];
    assert_eq!(change_log.merge("another", &other).len(), 1);
    assert!(change_log.gaps().is_empty());
    let _ = change_log.merge("another", &[put("k1", "y", 9, None)]);
    assert_eq!(change_log.gaps(), [6, 7, 8]);
}

#[test]
fn lease_end_is_distinguished_from_a_delete() {
    let leased = |key, at| {
        let mut event = put(key, "v", at, None);
        event.kv.as_mut().expect("an event has a key").lease = 7;
        event
    };
    let mut change_log = ChangeLog::default();
    let events = [
        leased("k1", 2),
        leased("k2", 3),
        gone("k1", 4, None),
        leased("k1", 5),
    ];
    let _ = change_log.merge("all", &events);
    let _ = change_log.merge("all", &[gone("k1", 6, None), gone("k2", 6, None)]);
    let found = change_log.deletions();
    let leases: Vec<(i64, i64)> = found.iter().map(|one| (one.revision, one.lease)).collect();
    assert_eq!(leases, [(4, 0), (6, 7)]);
}

#[test]
fn traffic_ends_at_the_first_of_the_last_writes() {
    let mut change_log = ChangeLog::default();
    let _ = change_log.merge("all", &[put("k1", "x", 2, None)]);
    assert_eq!(change_log.traffic_end(), i64::MAX);
    let late = [put("last0", "", 3, None), put("k1", "late", 4, None)];
    let _ = change_log.merge("all", &late);
    assert_eq!(change_log.traffic_end(), 3);
}

fn operation(ask: OpRequest, told: OpResult, local: bool) -> Operation {
    Operation {
        client: 1,
        member: 0,
        local,
        call: 1,
        back: 2,
        ask,
        told,
    }
}

fn written(value: &str, response: OpResult) -> Vec<String> {
    let ask = OpRequest::Write(Change {
        puts: vec![Put {
            key: "k1".into(),
            value: value.into(),
            lease: 0,
        }],
        ..Change::default()
    });
    durable::check(&[operation(ask, response, false)], &change_log())
}

#[test]
fn a_lost_write_is_found() {
    let done = |revision| OpResult {
        known: true,
        succeeded: true,
        revision,
        ..OpResult::default()
    };
    assert!(written("a", done(2)).is_empty());
    assert_eq!(
        written("a", done(3)).len(),
        1,
        "another revision in the response"
    );
    assert_eq!(written("lost", done(6)).len(), 1);
    assert!(
        written("lost", OpResult::default()).is_empty(),
        "not acknowledged"
    );
    let refused = OpResult {
        succeeded: false,
        ..done(3)
    };
    assert_eq!(
        written("b", refused).len(),
        1,
        "executed, but reported as failed"
    );
}

fn row(value: &str, modified: i64) -> Row {
    Row {
        key: "k1".into(),
        value: value.into(),
        modified,
    }
}

#[test]
fn serializable_read_of_a_nonexistent_state_is_detected() {
    let read = |revision, rows| {
        let ask = OpRequest::Read {
            key: "k".into(),
            prefix: true,
        };
        let response = OpResult {
            known: true,
            succeeded: true,
            revision,
            rows,
            ..OpResult::default()
        };
        local_reads::check(&[operation(ask, response, true)], &change_log()).len()
    };
    assert_eq!(read(1, Vec::new()), 0);
    assert_eq!(read(2, vec![row("a", 2)]), 0, "old states are allowed");
    assert_eq!(read(4, vec![row("c", 4)]), 0);
    assert_eq!(read(4, vec![row("a", 2)]), 1, "only a part of the revision");
    assert_eq!(read(7, vec![row("d", 5)]), 1, "a future revision");
}
