//! A store that is exported as etcd's rows and imported again has the same state.

use super::*;
use crate::{
    ReadView, StateMachine,
    backend::Memory,
    fixture::{Store, delete_op, put_op, success},
    mvcc::metered::Metered,
    testing::audit::audit,
};
use proptest::prelude::*;
use std::ops::ControlFlow;
use sternpost_proto::{
    authpb::Permission,
    etcdserverpb::{AlarmType, AuthRoleAddRequest, AuthUserGrantRoleRequest},
    internal::{AlarmChange, AuthChange, DigestBase, UserAdd, auth_change::Change, command::Verb},
};

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Exports the history in steps of three rows.
fn rows_of(view: &Arc<ReadView>) -> Rows {
    let mut rows = view.history_rows();
    let mut all = Rows::new();
    loop {
        let is_last = rows.step(&mut |key, value| {
            all.push((key.to_vec(), value.to_vec()));
            match all.len() % 3 {
                0 => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            }
        });
        if is_last.unwrap() {
            return all;
        }
    }
}

/// Imports the contents of a view, but limits the history to its first `rows` rows.
fn fill(importer: &mut Importer, view: &Arc<ReadView>, rows: usize) {
    for lease in view.leases().unwrap() {
        importer.lease(lease).unwrap();
    }
    for alarm in view.alarms() {
        importer.alarm(*alarm);
    }
    for (name, user) in view.auth().users() {
        importer.user(name, user);
    }
    for (key, value) in rows_of(view).into_iter().take(rows) {
        importer.history_row(&key, &value).unwrap();
    }
}

/// Imports everything that a view contains into a new store, and bumps its revision by `bump`.
fn copy(view: &Arc<ReadView>, bump: Option<i64>) -> Store {
    copy_on(Arc::new(Memory::default()), view, bump)
}

/// Like [`copy`], but resumes an import that was interrupted after `rows` rows had been flushed.
fn copy_resumed(view: &Arc<ReadView>, rows: usize, bump: Option<i64>) -> Store {
    let backend = Arc::new(Memory::default());
    let mut interrupted = Importer::on(backend.clone()).unwrap();
    fill(&mut interrupted, view, rows);
    interrupted.flush().unwrap();
    drop(interrupted);
    let last = rows_of(view).into_iter().take(rows).next_back();
    let last = last.map(|(key, _)| i64::from_be_bytes(*key.first_chunk().unwrap()));
    assert_eq!(Importer::on(backend.clone()).unwrap().kept(), last);
    copy_on(backend, view, bump)
}

fn copy_on(backend: Arc<Memory>, view: &Arc<ReadView>, bump: Option<i64>) -> Store {
    let mut importer = Importer::on(backend.clone()).unwrap();
    fill(&mut importer, view, usize::MAX);
    let scheduled = match bump {
        Some(by) => importer.bump(by).unwrap(),
        None => view.compact_revision(),
    };
    let applied = LogMark { term: 1, index: 3 };
    importer
        .finish(
            (view.finished_compaction(), scheduled),
            applied,
            &Bytes::new(),
        )
        .unwrap();
    Store {
        machine: StateMachine::on(backend).unwrap(),
        term: 1,
        index: 4,
        directory: None,
    }
}

#[derive(Clone, Debug)]
enum Step {
    Put(u8, i64),
    Delete(u8),
    /// Deletes one key and puts others, in one revision.
    Txn(u8),
    Compact(u8),
    RemoveRows,
}

fn key(number: u8) -> String {
    format!("k{number}")
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0u8..6, 0i64..3).prop_map(|(key, lease)| Step::Put(key, lease)),
        3 => (0u8..6).prop_map(Step::Delete),
        2 => (0u8..6).prop_map(Step::Txn),
        1 => any::<u8>().prop_map(Step::Compact),
        1 => Just(Step::RemoveRows),
    ]
}

fn take(store: &mut Store, step: &Step) {
    match step {
        Step::Put(number, lease) => {
            store.put_lease(&key(*number), "value", *lease);
        }
        Step::Delete(number) => {
            store.delete(&key(*number), "");
        }
        Step::Txn(number) => {
            let ops = [
                delete_op(&key(*number), ""),
                put_op(&key(number + 1), "a"),
                put_op(&key(number + 2), "b"),
            ];
            store.txn(success(ops.into())).unwrap();
        }
        Step::Compact(part) => {
            let view = store.view();
            let (from, to) = (view.compact_revision().max(0), view.revision());
            let revision = from + (to - from) * i64::from(*part) / 255;
            if revision > from {
                store.compact(revision).unwrap();
            }
        }
        Step::RemoveRows => {
            store.machine.compaction_step(4).unwrap();
        }
    }
}

/// Compares two stores at every readable revision.
fn check_equal(one: &Store, other: &Store) {
    let (view, copy) = (one.view(), other.view());
    assert_eq!(view.revision(), copy.revision());
    assert_eq!(view.compact_revision(), copy.compact_revision());
    assert_eq!(view.leases().unwrap(), copy.leases().unwrap());
    for lease in view.leases().unwrap() {
        let keys = view.lease_keys(lease.id).unwrap();
        assert_eq!(keys, copy.lease_keys(lease.id).unwrap());
    }
    for revision in view.compact_revision().max(1)..=view.revision() {
        assert_eq!(one.hash(revision), other.hash(revision), "at {revision}");
        let listed = one.list("k", "l", revision);
        assert_eq!(listed, other.list("k", "l", revision), "at {revision}");
    }
    let after = view.compact_revision() + 1;
    let events = |view: &ReadView| view.history(after, usize::MAX, usize::MAX).unwrap();
    assert_eq!(events(&view), events(&copy));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn an_imported_store_stays_equal_to_its_source(
        before in proptest::collection::vec(any_step(), 0..60),
        after in proptest::collection::vec(any_step(), 0..30),
        cut in 0..=100_usize,
    ) {
        let mut store = Store::memory();
        store.grant(1);
        store.grant(2);
        for step in &before {
            take(&mut store, step);
        }
        let rows = rows_of(&store.view()).len() * cut / 100;
        let resumed = copy_resumed(&store.view(), rows, None);
        audit(&resumed.view());
        check_equal(&store, &resumed);
        let mut copied = copy(&store.view(), None);
        audit(&copied.view());
        check_equal(&store, &copied);
        for step in &after {
            take(&mut store, step);
            take(&mut copied, step);
        }
        check_equal(&store, &copied);
        store.run_compaction();
        copied.run_compaction();
        audit(&copied.view());
        check_equal(&store, &copied);
        assert_eq!(rows_of(&store.view()), rows_of(&copied.view()));
    }
}

/// Imports the rows of `store` that are newer than the copy's newest row.
fn add_new_rows(copy: &mut Importer, store: &Store) {
    let newest = copy.revision().to_be_bytes();
    for (key, value) in rows_of(&store.view()) {
        if key[..8] > newest[..] {
            copy.history_row(&key, &value).unwrap();
        }
    }
}

/// Imports the rows of a running store as they are written, while leases, users
/// and compactions change.
#[test]
fn an_import_follows_a_running_store() {
    let mut store = Store::memory();
    let backend = Arc::new(Memory::default());
    let mut importer = Importer::on(backend.clone()).unwrap();
    let mut finished = -1;
    for round in 0..6 {
        store.grant(round + 1);
        importer.lease(store.view().leases().unwrap()[0]).unwrap();
        importer.clear_auth();
        importer.user(&format!("user{round}"), &UserRecord::default());
        let before = store.view().revision();
        for number in 0..4 {
            store.put_lease(&key(number), &format!("{round}"), round + 1);
        }
        store.delete(&key(0), "");
        take(&mut store, &Step::Txn(3));
        add_new_rows(&mut importer, &store);
        assert!(
            !importer.end_lease(LeaseId(round + 1)).unwrap(),
            "the lease still has keys"
        );
        store.compact(before + 2).unwrap();
        if round % 2 == 1 {
            importer.delete_compacted((finished, before + 2)).unwrap();
            finished = before + 2;
        }
        let view = importer.view((finished, before + 2)).unwrap();
        let mut hash = view.hash_kv(0).unwrap();
        let hash = hash.step(usize::MAX).unwrap().unwrap();
        assert_eq!((hash.hash, hash.compact_revision), store.hash(0));
        // Moves the keys to the next lease, so that the current one can be removed.
        store.grant(100);
        importer
            .lease(LeaseInfo {
                id: LeaseId(100),
                ..store.view().leases().unwrap()[0]
            })
            .unwrap();
        for number in 0..6 {
            store.put_lease(&key(number), "", 100);
        }
        add_new_rows(&mut importer, &store);
        store.revoke(round + 1);
        assert!(importer.end_lease(LeaseId(round + 1)).unwrap());
        store.revoke(100);
        add_new_rows(&mut importer, &store);
        assert!(importer.end_lease(LeaseId(100)).unwrap());
    }
    store.put("last", "");
    add_new_rows(&mut importer, &store);
    let applied = LogMark { term: 1, index: 3 };
    let compactions = (finished, store.view().compact_revision());
    importer
        .finish(compactions, applied, &Bytes::new())
        .unwrap();
    let copied = Store {
        machine: StateMachine::on(backend).unwrap(),
        term: 1,
        index: 4,
        directory: None,
    };
    audit(&copied.view());
    check_equal(&store, &copied);
    let view = copied.view();
    let users: Vec<&str> = view.auth().users().map(|(name, _)| name).collect();
    assert_eq!(users, ["user5"]);
}

/// Reproduces case 14 of the HashKV results that were recorded from a real etcd. That case runs
/// `etcdutl snapshot restore --bump-revision 10 --mark-compacted`.
#[test]
fn a_bumped_revision_is_hashed_but_has_no_event() {
    let mut store = Store::memory();
    store.put("a", "1");
    let mut bumped = copy(&store.view(), Some(10));
    assert_eq!(bumped.hash(12), (798_323_807, 12));
    assert_eq!(bumped.put("b", "1"), 13);
    let view = bumped.view();
    let history = view.history(12, 10, 1000).unwrap();
    assert_eq!(history.len(), 1, "no event at 12");
    assert_eq!(bumped.list("\0", "\0", 12).len(), 1);

    let mut bumped = copy(&store.view(), Some(10));
    bumped.delete("a", "");
    assert_eq!(bumped.hash(13), (331_781_083, 12));
    bumped.compact(13).unwrap();
    assert_eq!(bumped.hash(13), (3_039_882_684, 13));
    bumped.run_compaction();
    assert_eq!(bumped.hash(13), (3_039_882_684, 13));
    // Export the result and import it again. This import is interrupted and then resumed.
    let again = copy_resumed(&bumped.view(), 1, None);
    assert_eq!(again.hash(13), (3_039_882_684, 13));
    let mut twice = copy(&again.view(), Some(7));
    twice.put("a", "2");
    let before_removal = twice.hash(21);
    twice.run_compaction();
    assert_eq!(twice.hash(21), before_removal);
    assert_eq!(rows_of(&twice.view()).len(), 2, "the older bump is gone");
}

#[test]
fn a_raised_store_equals_a_bumped_copy() {
    let mut store = Store::memory();
    store.put("a", "1");
    store.put("a", "2");
    let backend = Arc::new(Memory::default());
    let bumped = copy_on(backend.clone(), &store.view(), Some(10));
    let mut expected = copy(&bumped.view(), Some(87));
    let importer = Importer::on(backend.clone()).unwrap();
    importer.raise(100, Vec::new()).unwrap();
    let mut raised = Store {
        machine: StateMachine::on(backend).unwrap(),
        term: 1,
        index: 4,
        directory: None,
    };
    assert_eq!(raised.view().compact_revision(), 100);
    for store in [&mut raised, &mut expected] {
        assert_eq!(store.put("b", "1"), 101);
        store.run_compaction();
    }
    assert_eq!(rows_of(&raised.view()), rows_of(&expected.view()));
    assert_eq!(raised.hash(101), expected.hash(101));
}

#[test]
fn unordered_and_invalid_rows_are_rejected() {
    let mut store = Store::memory();
    store.put("a", "1");
    store.put("a", "2");
    let rows = rows_of(&store.view());
    let mut importer = Importer::on(Arc::new(Memory::default())).unwrap();
    for (key, value) in rows.iter().rev() {
        let added = importer.history_row(key, value);
        assert_eq!(added.is_ok(), *key == rows[1].0);
    }
    let refused = importer.history_row(b"key", b"value").unwrap_err();
    assert!(refused.to_string().contains("row 6b6579"), "{refused}");
}

#[test]
fn an_import_does_not_overwrite_an_existing_store() {
    let mut store = Store::rocks();
    store.put("a", "1");
    let directory = store.directory.take().unwrap();
    drop(store);
    let options = crate::fixture::options(directory.path());
    assert!(Importer::create(&options).is_err());
}

/// As in etcd, a key isn't attached to a lease that no longer exists.
#[test]
fn keys_of_unknown_leases_are_imported_unattached() {
    let mut store = Store::memory();
    store.grant(1);
    store.put_lease("k1", "1", 1);
    let backend = Arc::new(Memory::default());
    let mut importer = Importer::on(backend.clone()).unwrap();
    for (key, value) in rows_of(&store.view()) {
        importer.history_row(&key, &value).unwrap();
    }
    let applied = LogMark { term: 1, index: 3 };
    importer.finish((-1, -1), applied, &Bytes::new()).unwrap();
    let view = StateMachine::on(backend).unwrap().read_handle().view();
    assert!(view.lease_keys(LeaseId(1)).unwrap().is_empty());
    assert_eq!(view.keys_total(), 1);
}

/// One member of a cluster has applied the whole log, and another was imported from etcd's rows.
/// Their state digests differ until both have applied a `DigestBase` command, which resets the
/// digest.
#[test]
fn digests_are_comparable_after_a_digest_base() {
    let user = |name: &str| {
        Verb::Auth(AuthChange {
            change: Some(Change::UserAdd(UserAdd {
                name: name.to_owned(),
                password_hash: Bytes::from_static(b"hash"),
                ..UserAdd::default()
            })),
        })
    };
    let mut member = Store::memory();
    member.put("a", "1");
    member.run(user("a"));
    let backend = Arc::new(Memory::default());
    let mut importer = Importer::on(backend.clone()).unwrap();
    importer.mark_digest_local(TakeoverTerms {
        committed_term: 6,
        last_term: 7,
    });
    let view = member.view();
    importer.auth_status(&AuthStatusRecord {
        revision: view.auth().revision(),
        ..AuthStatusRecord::default()
    });
    let record = UserRecord {
        password_index: 0,
        ..view.auth().user("a").unwrap().clone()
    };
    importer.user("a", &record);
    for (key, value) in rows_of(&view) {
        importer.history_row(&key, &value).unwrap();
    }
    let applied = view.applied().unwrap();
    importer.finish((-1, -1), applied, &Bytes::new()).unwrap();
    let mut migrated = Store {
        machine: StateMachine::on(backend.clone()).unwrap(),
        term: 1,
        index: member.index,
        directory: None,
    };
    let digests = |one: &Store, other: &Store| [one, other].map(|m| m.view().state_digest());
    let comparable = |store: &Store| store.view().digest_is_comparable();
    let [own, other] = digests(&member, &migrated);
    assert!(own != other && comparable(&member) && !comparable(&migrated));
    for store in [&mut member, &mut migrated] {
        store.put("b", "2");
        // The second `DigestBase` doesn't change the recorded etcd term.
        for etcd_term in [8, 9] {
            store.run(Verb::DigestBase(DigestBase { etcd_term }));
        }
        // A user's record contains the index of the entry that set the
        // password. That index must now be equal on both members.
        store.run(Verb::Auth(AuthChange {
            change: Some(Change::RoleAdd(AuthRoleAddRequest {
                name: "r".to_owned(),
            })),
        }));
        store.run(Verb::Auth(AuthChange {
            change: Some(Change::UserGrantRole(AuthUserGrantRoleRequest {
                user: "a".to_owned(),
                role: "r".to_owned(),
            })),
        }));
    }
    let [own, other] = digests(&member, &migrated);
    assert_eq!(own, other);
    drop(migrated);
    let again = StateMachine::on(backend).unwrap().read_handle().view();
    assert!(again.digest_is_comparable(), "comparable after a restart");
    assert_eq!(again.takeover_terms().map(|log| log.last_term), Some(8));
}

/// Finishes an import without compactions or members, and opens the store.
fn finished(importer: Importer, backend: Arc<Memory>) -> Store {
    let applied = LogMark { term: 1, index: 3 };
    importer.finish((-1, -1), applied, &Bytes::new()).unwrap();
    Store {
        machine: StateMachine::on(backend).unwrap(),
        term: 1,
        index: 4,
        directory: None,
    }
}

#[test]
fn only_an_unfinished_import_is_resumed() {
    let mut store = Store::memory();
    store.put("a", "1");
    let directory = tempfile::tempdir().unwrap();
    let options = crate::fixture::options(directory.path());
    let mut first = Importer::resume(&options).unwrap().unwrap();
    assert_eq!(first.kept(), None);
    add_new_rows(&mut first, &store);
    first.flush().unwrap();
    drop(first);
    let mut second = Importer::resume(&options).unwrap().unwrap();
    assert_eq!(second.kept(), Some(2));
    add_new_rows(&mut second, &store);
    let applied = LogMark { term: 1, index: 3 };
    second.finish((-1, -1), applied, &Bytes::new()).unwrap();
    assert!(Importer::resume(&options).unwrap().is_none());
}

#[test]
fn alarms_roles_members_and_the_cluster_version_are_imported() {
    let alarm = AlarmMember {
        member_id: 3,
        alarm: AlarmType::Nospace as i32,
    };
    let permissions = vec![Permission {
        key: "a".into(),
        ..Permission::default()
    }];
    let role = RoleRecord { permissions };
    let published = MemberRecord {
        name: "three".to_owned(),
        ..MemberRecord::default()
    };
    let backend = Arc::new(Memory::default());
    let mut importer = Importer::on(backend.clone()).unwrap();
    importer.alarm(alarm);
    importer.role("reader", &role);
    importer.attributes(MemberId(3), &published);
    importer.removed_member(MemberId(5));
    importer.cluster_version("3.6.0");
    let view = finished(importer, backend.clone()).view();
    assert_eq!(view.alarms(), [alarm]);
    assert_eq!(view.auth().role("reader"), Some(role.permissions));
    let removed = [3, 5].map(|id| view.is_removed_member(MemberId(id)));
    assert_eq!(removed, [false, true]);
    assert_eq!(view.cluster_version(), Some("3.6.0"));
    let attributes = cluster::ClusterState::load(&*backend).unwrap().attributes;
    assert_eq!(attributes.get(&MemberId(3)), Some(&published));
}

#[test]
fn an_imported_alarm_has_the_digest_of_a_raised_alarm() {
    let (member_id, alarm) = (3, AlarmType::Corrupt as i32);
    let mut store = Store::memory();
    store.run(Verb::Alarm(AlarmChange {
        clear: false,
        member_id,
        alarm,
    }));
    let mut importer = Importer::on(Arc::new(Memory::default())).unwrap();
    importer.alarm(AlarmMember { member_id, alarm });
    let imported = importer.view((-1, -1)).unwrap();
    assert_eq!(imported.state_digest(), store.view().state_digest());
}

#[test]
fn a_new_bump_replaces_a_bump_from_the_interrupted_import() {
    let mut store = Store::memory();
    store.put("a", "1");
    let bumped = copy(&store.view(), Some(10));
    let mut resumed = copy_resumed(&bumped.view(), 2, Some(7));
    assert_eq!(rows_of(&resumed.view()).len(), 3);
    resumed.run_compaction();
    assert_eq!(rows_of(&resumed.view()).len(), 2, "the older bump is gone");
}

#[test]
fn a_bump_must_raise_the_revision_and_stay_within_the_limit() {
    let mut store = Store::memory();
    store.put("a", "1");
    let mut importer = Importer::on(Arc::new(Memory::default())).unwrap();
    add_new_rows(&mut importer, &store);
    let room = etcd::NUMBER_MAX - importer.revision();
    for by in [0, -1, room + 1, i64::MAX] {
        assert!(importer.bump(by).is_err(), "{by}");
        assert_eq!(importer.revision(), 2);
    }
    assert_eq!(importer.bump(room).unwrap(), etcd::NUMBER_MAX);
}

/// The memory use of an import must not grow with the size of the data.
#[test]
fn rows_are_written_when_the_batch_is_full() {
    let mut store = Store::memory();
    let backend = Arc::new(Memory::default());
    let mut importer = Importer::on(backend.clone()).unwrap();
    store.put("small", "1");
    add_new_rows(&mut importer, &store);
    assert_eq!(newest_row(&*backend).unwrap(), None);
    store.put("large", &"x".repeat(BATCH_BYTES_MAX));
    add_new_rows(&mut importer, &store);
    assert_eq!(newest_row(&*backend).unwrap(), Some(Revision::new(3, 0)));
}

#[test]
fn the_newest_row_is_found_without_scanning_the_whole_history() {
    let mut store = Store::memory();
    for number in 0..5 {
        take(&mut store, &Step::Txn(number));
        let view = store.view();
        let metered = Metered::new(view.snapshot());
        let newest = newest_row(&metered).unwrap().unwrap();
        assert_eq!(newest.main, view.revision());
        let from = decode_log_key(&metered.last_scan_from()).unwrap();
        assert_eq!(from, Revision::new(newest.main, 0));
    }
}

/// A stored `DigestBase` command may lack `etcd_term`.
/// Members must then discard the takeover terms (the terms at which etcd's raft log ended).
#[test]
fn a_digest_base_without_an_etcd_term_removes_the_takeover_terms() {
    let backend = Arc::new(Memory::default());
    let mut importer = Importer::on(backend.clone()).unwrap();
    importer.mark_digest_local(TakeoverTerms {
        committed_term: 6,
        last_term: 7,
    });
    let mut store = finished(importer, backend.clone());
    assert!(store.view().takeover_terms().is_some());
    store.run(Verb::DigestBase(DigestBase { etcd_term: 0 }));
    assert!(store.view().takeover_terms().is_none());
    let restarted = StateMachine::on(backend).unwrap().read_handle().view();
    assert!(restarted.takeover_terms().is_none());
}
