//! The rules that apply only while the cluster may have etcd members.

use crate::{
    Importer, LogMark, StateMachine, TakeoverTerms,
    backend::Memory,
    error::Rejection,
    fixture::{Store, op, put_op, range_request, success},
};
use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::{
    etcdserverpb::{self as pb, AlarmType, request_op::Request},
    internal::{AlarmChange, DigestBase, command::Verb},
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
