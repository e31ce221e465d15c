//! The rules of etcd, and the entries at which they begin and end.

use crate::{
    EntryPayload, Importer, LogMark, StateMachine, TakeoverTerms,
    backend::{Backend as _, Memory, WriteBatch},
    error::Rejection,
    fixture::{Store, command, op, put_op, range_request, success},
    schema::{Family, meta},
};
use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::{
    authpb::Permission,
    etcdserverpb::{self as pb, AlarmType, request_op::Request},
    internal::{
        AlarmChange, AuthChange, DigestBase, LeaseCheckpoints, MemberAttributes,
        auth_change::Change, command::Verb,
    },
};

fn open(backend: &Arc<Memory>) -> Store {
    let machine = StateMachine::on(backend.clone()).unwrap();
    Store {
        index: machine.applied().unwrap().index + 1,
        machine,
        term: 1,
        directory: None,
    }
}

fn taken_over(version: &str) -> Arc<Memory> {
    let backend = Arc::new(Memory::default());
    let mut importer = Importer::on(backend.clone()).unwrap();
    importer.mark_digest_local(TakeoverTerms {
        committed_term: 1,
        last_term: 1,
    });
    importer.cluster_version(version);
    let applied = LogMark { term: 1, index: 1 };
    importer.finish((-1, -1), applied, &Bytes::new()).unwrap();
    backend
}

fn end_mixed_mode(store: &mut Store) {
    store.run(Verb::DigestBase(DigestBase { etcd_term: 1 }));
}

#[test]
fn before_etcd_3_7_only_a_nested_range_makes_a_transaction_fail() {
    for (version, is_dropped) in [("3.5.0", true), ("3.6.0", true), ("3.7.0", false)] {
        let mut store = open(&taken_over(version));
        let read = |revision| {
            op(Request::RequestRange(pb::RangeRequest {
                revision,
                ..range_request("a", "")
            }))
        };
        for revision in [-2, 99] {
            let nested = op(Request::RequestTxn(success(vec![read(revision)])));
            assert!(store.txn(success(vec![put_op("a", "1"), nested])).is_err());
            let answer = store.txn(success(vec![put_op("a", "1"), read(revision)]));
            let has_read = answer.ok().map(|it| it.responses[1].response.is_some());
            assert_eq!(has_read, is_dropped.then_some(revision < 0), "{version}");
        }
        end_mixed_mode(&mut store);
        let answer = store.txn(success(vec![put_op("a", "1"), read(99)]));
        assert_eq!(answer, Err(Rejection::FutureRevision));
    }
}

#[test]
fn in_etcd_3_5_the_end_of_one_type_of_alarm_lifts_the_other() {
    let put = |store: &mut Store| store.txn(success(vec![put_op("a", "1")])).err();
    for (version, blocked) in [("3.5.0", None), ("3.6.0", Some(Rejection::NoSpace))] {
        let backend = taken_over(version);
        let mut store = open(&backend);
        for (alarm, clear) in [
            (AlarmType::Nospace, false),
            (AlarmType::Corrupt, false),
            (AlarmType::Corrupt, true),
        ] {
            store.run(Verb::Alarm(AlarmChange {
                clear,
                member_id: 1,
                alarm: alarm.into(),
            }));
        }
        assert_eq!(put(&mut store), blocked, "{version}");
        drop(store);
        let mut store = open(&backend);
        assert_eq!(put(&mut store), blocked, "{version}, after a restart");
        end_mixed_mode(&mut store);
        assert_eq!(put(&mut store), Some(Rejection::NoSpace));
    }
}

/// Makes a role with sixteen permissions. Returns whether those with equal keys have changed places.
fn sorts_as_etcd(store: &mut Store, name: &str) -> bool {
    let mut change = |change| {
        let change = Some(change);
        store
            .run(Verb::Auth(AuthChange { change }))
            .response
            .unwrap();
    };
    change(Change::RoleAdd(pb::AuthRoleAddRequest {
        name: name.into(),
    }));
    for key in ["h", "g", "f", "e", "d", "c", "b", "a"] {
        for range_end in ["z", ""] {
            change(Change::RoleGrantPermission(
                pb::AuthRoleGrantPermissionRequest {
                    name: name.into(),
                    perm: Some(Permission {
                        perm_type: 0,
                        key: key.into(),
                        range_end: range_end.into(),
                    }),
                },
            ));
        }
    }
    let view = store.view();
    let (_, role) = view.auth().roles().find(|it| it.0 == name).unwrap();
    role.permissions
        .chunks(2)
        .any(|two| two[0].range_end.is_empty())
}

#[test]
fn a_new_takeover_follows_etcd_at_once() {
    assert!(sorts_as_etcd(&mut open(&taken_over("3.7.0")), "a"));
}

#[test]
fn the_takeover_of_an_earlier_version_keeps_its_rules_until_an_entry_ends_them() {
    let (backend, mut batch) = (taken_over("3.7.0"), WriteBatch::default());
    batch.put(Family::Meta, meta::ETCD_MEMBERS, &[]);
    backend.write(&batch).unwrap();
    let mut store = open(&backend);
    assert!(!sorts_as_etcd(&mut store, "before"));
    store.run(Verb::MemberAttributes(MemberAttributes {
        begins_etcd_rules: true,
        ..Default::default()
    }));
    assert!(sorts_as_etcd(&mut store, "after"));
    drop(store);
    assert!(sorts_as_etcd(&mut open(&backend), "after a restart"));
}

#[test]
fn without_etcd_members_the_rules_begin_with_the_second_level() {
    let mut store = open(&taken_over("3.7.0"));
    end_mixed_mode(&mut store);
    assert!(!sorts_as_etcd(&mut store, "before"));
    let mut raise = command(Verb::LeaseCheckpoints(LeaseCheckpoints::default()));
    raise.header.as_mut().unwrap().feature_level = 2;
    let entry = store.next(EntryPayload::Command(Arc::new(raise)));
    store.apply(entry);
    assert!(sorts_as_etcd(&mut store, "after"));
}
