//! Raises and clears alarms, and rejects commands that an active alarm forbids.

use super::{Response, txn::has_puts};
use crate::{
    cluster::ClusterState,
    error::Rejection,
    etcd_rules::EtcdRules,
    event::StateChange,
    mvcc::{digest::DigestRecord, write_txn::WriteTxn, writer::Writer},
    schema::meta,
};
use std::sync::Arc;
use sternpost_proto::{
    etcdserverpb::{self as pb, AlarmType},
    internal::{AlarmChange, command::Verb},
};

/// Rejects commands that an active alarm forbids. CORRUPT is checked first, as in etcd.
pub(super) fn admit(cluster: &ClusterState, verb: &Verb) -> Result<(), Rejection> {
    if cluster.alarms.is_empty() {
        return Ok(());
    }
    let writes = matches!(
        verb,
        Verb::Put(_)
            | Verb::DeleteRange(_)
            | Verb::Txn(_)
            | Verb::Compaction(_)
            | Verb::LeaseGrant(_)
            | Verb::LeaseRevoke(_)
    );
    if writes && blocks(cluster, AlarmType::Corrupt) {
        return Err(Rejection::Corrupt);
    }
    let grows = match verb {
        Verb::Put(_) | Verb::LeaseGrant(_) => true,
        Verb::Txn(txn) => has_puts(txn),
        _ => false,
    };
    if grows && blocks(cluster, AlarmType::Nospace) {
        return Err(Rejection::NoSpace);
    }
    Ok(())
}

fn blocks(cluster: &ClusterState, kind: AlarmType) -> bool {
    let is_lifted =
        cluster.lifted_alarm == Some(kind) && cluster.etcd_rules() == Some(EtcdRules::V3_5);
    cluster.has_alarm(kind) && !is_lifted
}

/// Raises or clears an alarm. The response contains the alarm, or is empty if the alarm to clear
/// wasn't active.
pub(super) fn change(txn: &mut WriteTxn<'_>, change: &AlarmChange) -> Response {
    let alarm = pb::AlarmMember {
        member_id: change.member_id,
        alarm: change.alarm,
    };
    if alarm.alarm == AlarmType::None as i32 {
        return Response::Alarm(Vec::new());
    }
    let was_active = txn.cluster().has_alarm(alarm.alarm());
    let alarms = &txn.writer().cluster.alarms;
    let position = alarms.binary_search_by_key(&(alarm.member_id, alarm.alarm), |alarm| {
        (alarm.member_id, alarm.alarm)
    });
    match (change.clear, position) {
        (false, Ok(_)) => return Response::Alarm(vec![alarm]),
        (true, Err(_)) => return Response::Alarm(Vec::new()),
        (false, Err(at)) => Arc::make_mut(&mut txn.writer().cluster.alarms).insert(at, alarm),
        (true, Ok(at)) => {
            Arc::make_mut(&mut txn.writer().cluster.alarms).remove(at);
        }
    }
    let key = meta::alarm(alarm.member_id, alarm.alarm);
    if change.clear {
        txn.writer().overlay.delete_meta(&key);
    } else {
        txn.writer().overlay.put_meta(&key, &[]);
    }
    if txn.cluster().has_alarm(alarm.alarm()) != was_active {
        lift_other_than(txn.writer(), alarm.alarm());
    }
    txn.digest(DigestRecord::Alarm {
        member: alarm.member_id,
        kind: alarm.alarm,
        raised: !change.clear,
    });
    txn.changed(StateChange::Alarms);
    Response::Alarm(vec![alarm])
}

/// etcd 3.5 enforces one type of alarm at a time. Raising the first alarm of a type, or clearing the
/// last one, lifts the restrictions of the other type.
fn lift_other_than(writer: &mut Writer, changed: AlarmType) {
    let other = match changed {
        AlarmType::Nospace => AlarmType::Corrupt,
        AlarmType::Corrupt => AlarmType::Nospace,
        AlarmType::None => return,
    };
    let cluster = &writer.cluster;
    let lifts = cluster.etcd_rules() == Some(EtcdRules::V3_5) && cluster.has_alarm(other);
    set_lifted(writer, lifts.then_some(other));
}

/// Stores the type of alarm that blocks nothing.
pub(super) fn set_lifted(writer: &mut Writer, lifted: Option<AlarmType>) {
    if std::mem::replace(&mut writer.cluster.lifted_alarm, lifted) == lifted {
        return;
    }
    match lifted.map(|kind| kind.as_str_name()) {
        Some(name) => writer.overlay.put_meta(meta::LIFTED_ALARM, name.as_bytes()),
        None => writer.overlay.delete_meta(meta::LIFTED_ALARM),
    }
}
