use super::*;

const TERM: u64 = 3;

fn id(index: u64) -> Option<pb::LogId> {
    Some(pb::LogId { term: TERM, index })
}

/// A request with the entries after `previous` up to `last`.
fn request(previous: u64, last: u64, committed: u64) -> pb::AppendRequest {
    let entry = |index| pb::LogEntry {
        log_id: id(index),
        payload: None,
    };
    pb::AppendRequest {
        vote: Some(pb::Vote {
            term: TERM,
            node_id: 1,
            committed: true,
        }),
        previous: id(previous),
        committed: id(committed),
        entries: (previous + 1..=last).map(entry).collect(),
        ..Default::default()
    }
}

fn acknowledge(acks: &mut Acks, term: u64, index: u64) {
    acks.record(&Message {
        r#type: MessageType::MsgAppResp.into(),
        term,
        index,
        ..Message::default()
    });
}

fn answer_heartbeat(acks: &mut Acks, heartbeat: &Message) {
    acks.record(&Message {
        r#type: MessageType::MsgHeartbeatResp.into(),
        ..heartbeat.clone()
    });
}

fn outcome(pending: &Pending, acks: &Acks) -> Option<Outcome> {
    pending.outcome(acks, 2)?.unwrap().outcome
}

#[test]
fn new_entries_need_only_their_acknowledgement_in_this_term() {
    let mut acks = Acks::default();
    let (pending, messages) = Pending::begin(&request(4, 6, 4), &mut acks).unwrap();
    assert_eq!(messages.len(), 1);
    acknowledge(&mut acks, TERM - 1, 6);
    acknowledge(&mut acks, TERM, 5);
    assert_eq!(outcome(&pending, &acks), None);
    acknowledge(&mut acks, TERM, 6);
    let matched = Outcome::Matched(pb::Matched { log_id: id(6) });
    assert_eq!(outcome(&pending, &acks), Some(matched));
}

/// Otherwise a deposed leader could serve a read on the strength of a delayed response.
#[test]
fn an_earlier_response_does_not_confirm_the_leadership() {
    for last in [4, 6] {
        let mut acks = Acks::default();
        let (_, earlier) = Pending::begin(&request(4, last, 4), &mut acks).unwrap();
        let (pending, messages) = Pending::begin(&request(4, last, 4), &mut acks).unwrap();
        acknowledge(&mut acks, TERM, last);
        answer_heartbeat(&mut acks, earlier.last().unwrap());
        assert_eq!(outcome(&pending, &acks), None);
        answer_heartbeat(&mut acks, messages.last().unwrap());
        assert!(matches!(
            outcome(&pending, &acks),
            Some(Outcome::Matched(_))
        ));
    }
}

#[test]
fn a_heartbeat_commits_only_what_the_follower_has_acknowledged() {
    let mut acks = Acks::default();
    acks.enter(TERM);
    acknowledge(&mut acks, TERM, 5);
    let (_, messages) = Pending::begin(&request(5, 5, 9), &mut acks).unwrap();
    assert_eq!(messages.iter().map(|it| it.commit).collect::<Vec<_>>(), [5]);
}

#[test]
fn a_membership_change_is_sent_with_the_commit_of_the_previous_one() {
    let mut request = request(7, 8, 2);
    let change = pb::EtcdChange {
        after: 6,
        ..Default::default()
    };
    request.entries[0].payload = Some(Payload::EtcdChange(Box::new(change)));
    let (_, messages) = Pending::begin(&request, &mut Acks::default()).unwrap();
    assert_eq!(messages[0].commit, 6);
}

#[test]
fn a_higher_term_deposes_the_leader() {
    let mut acks = Acks::default();
    let (pending, _) = Pending::begin(&request(4, 6, 4), &mut acks).unwrap();
    acknowledge(&mut acks, TERM + 1, 6);
    assert!(matches!(
        outcome(&pending, &acks),
        Some(Outcome::HigherVote(_))
    ));
}
