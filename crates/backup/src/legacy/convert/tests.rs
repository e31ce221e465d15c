use super::*;
use crate::{Replay, increment::checksum};
use bytes::Bytes;
use sternpost_proto::{etcdserverpb::RangeRequest, internal::LeaseChanges};
use sternpost_storage::{Importer, StorageOptions};

const HISTORY: u64 = 9;

/// Builds a row of etcd's `key` bucket: a put if `value` is set, otherwise a deletion.
fn row(revision: i64, key: &str, value: Option<(&str, i64)>) -> ArchivedRow {
    let mut name = revision.to_be_bytes().to_vec();
    name.push(b'_');
    name.extend([0; 8]);
    let mut kv = KeyValue {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..Default::default()
    };
    match value {
        None => name.push(b't'),
        Some((value, lease)) => {
            kv.value = Bytes::copy_from_slice(value.as_bytes());
            (kv.create_revision, kv.mod_revision, kv.version) = (revision, revision, 1);
            kv.lease = lease;
        }
    }
    ArchivedRow {
        key: name.into(),
        value: kv.encode_to_vec().into(),
    }
}

fn increment(first: i64, rows: Vec<ArchivedRow>) -> Increment {
    Increment {
        format: 1,
        history_id: HISTORY,
        first_revision: first,
        last_revision: first + rows.len() as i64 - 1,
        checksum: checksum(&rows),
        rows,
        ..Default::default()
    }
}

/// Restores to `moment`, and returns the resulting keys and leases.
fn restored(moment: RestoreGoal, increments: &[Increment]) -> (Vec<String>, Vec<(i64, i64)>) {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Importer::create(&StorageOptions::at(dir.path())).unwrap();
    let mut position = ReplayProgress::new(moment, 1, None);
    let mut converter = Converter::new(&[]);
    let mut replay = Replay::new(snapshot::Compactions {
        finished: -1,
        scheduled: -1,
    });
    for increment in increments {
        if let Some(part) = position.advance(increment) {
            let changes = converter.convert(increment, part).unwrap();
            replay.apply(&changes, &mut store).unwrap();
        }
    }
    replay.apply(&converter.finish(), &mut store).unwrap();
    let view = store.view((-1, -1)).unwrap();
    let all = RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        ..Default::default()
    };
    let keys = view.range(&all).unwrap().kvs.into_iter();
    let keys = keys.map(|kv| String::from_utf8(kv.value.to_vec()).unwrap());
    let leases = view.leases().unwrap().into_iter();
    let leases = leases.map(|lease| (lease.id.0, lease.ttl_secs));
    (keys.collect(), leases.collect())
}

#[test]
fn a_lease_that_ended_meanwhile_keeps_its_keys_for_a_short_time() {
    // Lease 7 was granted and ended before the increment was written. Lease 8 is still alive.
    let mut short = increment(
        2,
        vec![
            row(2, "a", Some(("leased", 7))),
            row(3, "b", Some(("alive", 8))),
            row(4, "a", None),
        ],
    );
    short.leases = Some(LeaseChanges {
        complete: true,
        granted: vec![ArchivedLease {
            id: 8,
            ttl_secs: 600,
            remaining_secs: 0,
        }],
        ended: Vec::new(),
    });
    let all = [short];
    let (keys, leases) = restored(RestoreGoal::Revision(3), &all);
    assert_eq!(keys, ["leased", "alive"]);
    assert_eq!(leases, [(7, SHORT_TTL_SECS), (8, 600)]);
    let (keys, leases) = restored(RestoreGoal::Latest, &all);
    assert_eq!((keys, leases), (vec!["alive".to_owned()], vec![(8, 600)]));
}

#[test]
fn increments_may_overlap_and_belong_to_other_histories() {
    let put = |revision: i64, value| row(revision, "a", Some((value, 0)));
    let mut foreign = increment(4, vec![put(4, "foreign")]);
    foreign.history_id = 5;
    let all = [
        increment(2, vec![put(2, "2"), put(3, "3")]),
        // This increment overlaps the previous one, which happens when two members briefly archive
        // at the same time.
        increment(3, vec![put(3, "3"), put(4, "4")]),
        foreign,
        increment(5, vec![put(5, "5")]),
        increment(7, vec![put(7, "after a gap")]),
    ];
    let value = |moment| restored(moment, &all).0.join(",");
    assert_eq!(value(RestoreGoal::Latest), "5");
    assert_eq!(value(RestoreGoal::Revision(4)), "4");
    assert_eq!(value(RestoreGoal::Revision(2)), "2");
}

#[test]
fn a_revision_that_is_not_archived_is_an_error() {
    let mut position = ReplayProgress::new(RestoreGoal::Revision(7), 3, None);
    assert!(!position.is_reached());
    let increment = |last| Increment {
        first_revision: 4,
        last_revision: last,
        ..Default::default()
    };
    assert!(position.advance(&increment(6)).is_some());
    let missing = position.end().unwrap_err().to_string();
    assert!(missing.contains("revision 7 is not archived"), "{missing}");
    assert!(position.advance(&increment(9)).is_some());
    assert_eq!((position.end().unwrap(), position.is_reached()), (7, true));
}

#[test]
fn a_missing_increment_is_an_error() {
    let mut position = ReplayProgress::new(RestoreGoal::Latest, 1, Some(HISTORY));
    for first in [2, 4] {
        position.advance(&increment(first, vec![row(first, "a", None)]));
    }
    let gap = position.end().unwrap_err().to_string();
    assert!(gap.contains("--at-revision 2 "), "{gap}");
}

#[test]
fn an_increment_without_revisions_applies_only_at_its_position() {
    let mut position = ReplayProgress::new(RestoreGoal::Latest, 5, Some(HISTORY));
    assert_eq!(position.advance(&increment(5, vec![])), None);
    assert!(position.advance(&increment(6, vec![])).is_some());
    assert_eq!(position.end().unwrap(), 5);
}

#[test]
fn a_manual_backup_is_not_continued_by_one_of_two_histories() {
    let mut position = ReplayProgress::new(RestoreGoal::Latest, 1, None);
    for history_id in [1, 2] {
        position.advance(&Increment {
            history_id,
            ..increment(2, vec![row(2, "a", None)])
        });
    }
    assert!(
        position
            .end()
            .unwrap_err()
            .to_string()
            .contains("several histories")
    );
}
