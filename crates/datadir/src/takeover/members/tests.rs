use super::*;

const STORE: &str = r#"{"Root":{"Children":{"0":{"Children":{
    "members":{"Children":{"a":{"Children":{
        "attributes":{"Value":"{\"name\":\"m1\",\"clientURLs\":[\"http://c\"]}","Children":null},
        "raftAttributes":{"Value":"{\"peerURLs\":[\"http://a\"]}","Children":null}}}}},
    "removed_members":{"Children":{"f":{"Value":"removed","Children":null}}}}},
    "1":{"Children":{}}}}}"#;

pub fn change(kind: ConfChangeType, node_id: u64, context: &str) -> Entry {
    let change = ConfChange {
        id: 0,
        r#type: kind.into(),
        node_id,
        context: Bytes::copy_from_slice(context.as_bytes()),
    };
    Entry {
        r#type: EntryType::EntryConfChange.into(),
        data: change.encode_to_vec().into(),
        ..Entry::default()
    }
}

#[test]
fn membership_changes_follow_etcd_rules() {
    use ConfChangeType::{
        ConfChangeAddLearnerNode as Learner, ConfChangeAddNode as Add,
        ConfChangeRemoveNode as Remove, ConfChangeUpdateNode as Update,
    };
    let mut members = Members::of_v2(STORE.as_bytes(), &[]).unwrap();
    let learner = r#"{"id":11,"peerURLs":["http://b"],"isLearner":true}"#;
    for (entry, changes) in [
        (change(Add, 15, r#"{"peerURLs":["http://f"]}"#), false),
        (change(Add, 11, r#"{"peerURLs":["http://a"]}"#), false),
        (change(Learner, 11, learner), true),
        (
            change(Learner, 12, r#"{"peerURLs":["http://c"],"isLearner":true}"#),
            false,
        ),
        (
            change(Add, 11, r#"{"id":11,"peerURLs":null,"isPromote":true}"#),
            true,
        ),
        (
            change(Add, 11, r#"{"id":11,"peerURLs":null,"isPromote":true}"#),
            false,
        ),
        (change(Update, 11, r#"{"peerURLs":["http://a"]}"#), false),
        (change(Update, 11, r#"{"peerURLs":["http://d"]}"#), true),
        (change(Remove, 12, ""), false),
        (change(Remove, 10, ""), true),
    ] {
        assert_eq!(members.apply(&entry, 1).unwrap(), changes, "{entry:?}");
    }
    let removed: Vec<u64> = members.removed().collect();
    assert_eq!(removed, [10, 15]);
    let left = members.membership();
    assert_eq!(left.configs[0].ids, [11]);
    assert_eq!(left.nodes[0].peer_urls, ["http://d"]);
}

/// A list with member 11 alone.
fn with(is_learner: bool, is_mislisted: bool) -> Members {
    let member = Member {
        is_learner,
        is_mislisted,
        ..Member::default()
    };
    Members {
        known: [(11, member)].into(),
        ..Members::default()
    }
}

fn update() -> Entry {
    change(ConfChangeType::ConfChangeUpdateNode, 11, "{}")
}

fn promotion() -> Entry {
    change(
        ConfChangeType::ConfChangeAddNode,
        11,
        r#"{"isPromote":true}"#,
    )
}

#[test]
fn an_updated_learner_votes_only_if_etcd_has_promoted_it() {
    let (learner, mislisted, voter) = (with(true, false), with(false, true), with(false, false));
    for (log, stored, expected) in [
        (vec![update()], &learner, &learner),
        (vec![update()], &mislisted, &mislisted),
        // The database of etcd 3.4 lacks raft's configuration.
        (vec![update()], &voter, &mislisted),
        (vec![update(), update()], &voter, &mislisted),
        (vec![update(), promotion()], &voter, &voter),
        (vec![update(), promotion()], &mislisted, &mislisted),
        (vec![promotion(), update()], &voter, &voter),
    ] {
        let mut members = learner.clone();
        for entry in &log {
            members.replay(entry, 1, || Ok(stored.clone())).unwrap();
        }
        assert_eq!(&members, expected, "{log:?}, {stored:?}");
        assert_eq!(members.voters().is_empty(), *expected != voter);
    }
}

#[test]
fn a_learner_of_the_snapshot_does_not_vote() {
    let members = Members::of_v2(STORE.as_bytes(), &[10]).unwrap();
    assert!(members.voters().is_empty());
}

#[test]
fn an_outdated_raft_configuration_does_not_undo_a_promotion() {
    for (log, is_mislisted) in [
        (vec![], true),
        (vec![promotion(), update()], false),
        (vec![update(), promotion()], true),
    ] {
        let mut members = with(false, true);
        members.confirm_promotions(log.iter());
        assert_eq!(members, with(false, is_mislisted), "{log:?}");
    }
}

#[test]
fn store_with_v2_keys_is_refused() {
    let store = STORE.replace(
        r#""1":{"Children":{}}"#,
        r#""1":{"Children":{"k":{"Value":"v"}}}"#,
    );
    assert_eq!(
        Members::of_v2(store.as_bytes(), &[])
            .unwrap_err()
            .to_string(),
        request::V2_KEYS
    );
}
