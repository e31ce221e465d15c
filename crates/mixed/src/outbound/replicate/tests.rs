use super::*;
use crate::link::{outbox::Lane, tests::links};
use futures_util::{FutureExt as _, TryStreamExt as _};
use prost::Message as _;
use std::pin::pin;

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

/// Acts as a follower whose log ends at `last`, and that never gets the first `lost` appends.
async fn follow(link: &Link, mut last: u64, mut lost: usize) {
    let mut posts = pin!(link.outbox.attach(Lane::Posts));
    while let Some(bytes) = posts.next().await {
        let message = Message::decode(bytes).unwrap();
        if message.r#type() == MessageType::MsgHeartbeat {
            link.acks.send_modify(|it| answer_heartbeat(it, &message));
        } else if lost > 0 {
            lost -= 1;
        } else if message.index > last {
            let rejection = Message {
                r#type: MessageType::MsgAppResp.into(),
                reject: true,
                ..message
            };
            link.acks.send_modify(|it| it.record(&rejection));
        } else {
            let end = message.index + message.entries.len() as u64;
            last = last.max(end);
            link.acks.send_modify(|it| acknowledge(it, TERM, end));
        }
    }
}

/// The first failure or the last outcome of a stream to such a follower, which has acknowledged
/// entry 2. Requests and heartbeats follow each other faster than the leader asks again.
async fn after_loss(
    requests: Vec<pb::AppendRequest>,
    last: u64,
    lost: usize,
) -> Result<Option<Outcome>, PeerError> {
    let (_links, link) = links();
    link.acks.send_modify(|acks| {
        acks.enter(TERM);
        acknowledge(acks, TERM, 2);
    });
    let pause = || tokio::time::sleep(ASK_AGAIN_AFTER / 3);
    let requests = stream::iter(requests).then(move |request| pause().map(|()| request));
    let answers = replicate(link.clone(), requests.boxed());
    let heartbeats = async {
        for _ in 0..15 {
            Pending::send(&link, &request(2, 2, 2)).unwrap();
            pause().await;
        }
    };
    tokio::select! {
        biased;
        () = follow(&link, last, lost) => panic!("the link is closed"),
        () = heartbeats => panic!("the loss was not noticed"),
        outcome = answers.try_fold(None, async |_, it| Ok(it.outcome)) => outcome,
    }
}

/// etcd closes its connections when it applies a snapshot, just when the leader checks its log.
#[tokio::test(start_paused = true)]
async fn a_follower_that_answers_heartbeats_is_asked_again() {
    let matched = Outcome::Matched(pb::Matched { log_id: id(6) });
    for request in [request(6, 6, 0), request(4, 6, 4)] {
        assert_eq!(after_loss(vec![request], 6, 1).await, Ok(Some(matched)));
    }
}

#[tokio::test(start_paused = true)]
async fn lost_entries_are_noticed_while_more_are_sent() {
    for lost in 1..=3 {
        let requests = (1..100).map(|index| request(index, index + 1, 2));
        let outcome = after_loss(requests.collect(), 2, lost).await;
        assert!(matches!(outcome, Err(PeerError::Broken(_))), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn asking_again_finds_the_conflict_of_a_first_request() {
    let outcome = after_loss(vec![request(4, 6, 4)], 3, 1).await;
    assert_eq!(outcome, Ok(id(4).map(Outcome::Conflict)));
}
