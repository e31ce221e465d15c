use super::{appends::Appends, change, entry, frame, fuzz::fuzz_etcd_messages};
use bytes::Bytes;
use prost::Message as _;
use sternpost_config::Config;
use sternpost_datadir::takeover::{Translator, decode_request};
use sternpost_proto::{
    etcdlog::{
        Entry, InternalRaftRequest, Message, MessageType, RequestHeader, V2Request,
        internal_raft_request::Request,
    },
    etcdserverpb as pb,
    internal::{
        Command, CommandHeader, LeaseGrant, LeaseRevoke, LogEntry, LogId, command::Verb,
        log_entry::Payload,
    },
};
use sternpost_raft::MembershipChange;

const TERM: u64 = 3;

fn put() -> pb::PutRequest {
    pb::PutRequest {
        key: "a".into(),
        value: "1".into(),
        ..Default::default()
    }
}

fn ours(verb: Verb, proposed_in_term: u64) -> Command {
    let header = CommandHeader {
        id: 7,
        user: "ann".into(),
        auth_revision: 4,
        member_id: 9,
        feature_level: 1,
        proposed_in_term,
    };
    Command {
        header: Some(header),
        verb: Some(verb),
    }
}

fn theirs(request: Request) -> Entry {
    let header = RequestHeader {
        id: 7,
        username: "ann".into(),
        auth_revision: 4,
    };
    let request = InternalRaftRequest {
        id: 0,
        header: Some(header),
        request: Some(request),
    };
    Entry {
        term: TERM,
        index: 1,
        data: request.encode_to_vec().into(),
        ..Entry::default()
    }
}

fn sent(command: impl Into<Bytes>) -> Entry {
    let entry = LogEntry {
        log_id: Some(LogId {
            term: TERM,
            index: 1,
        }),
        payload: Some(Payload::Command(command.into())),
    };
    entry::to_etcd(&entry).unwrap()
}

fn received(entry: &Entry) -> Bytes {
    match entry::from_etcd(entry, &Translator::of(&Config::default())) {
        Ok(Payload::Command(command)) => command,
        other => panic!("{other:?}"),
    }
}

#[test]
fn our_commands_come_back_from_etcd_unchanged() {
    let grant = LeaseGrant {
        id: 5,
        ttl_secs: 60,
    };
    for verb in [Verb::Put(put()), Verb::LeaseGrant(grant)] {
        let command = ours(verb, TERM);
        let entry = sent(command.encode_to_vec());
        let header = decode_request(&entry.data).unwrap().header.unwrap();
        assert_eq!((header.username.as_str(), header.auth_revision), ("ann", 4));
        assert_eq!(Command::decode(received(&entry)).unwrap(), command);
    }
}

/// The proposer waits for its entry, also for one that changes nothing.
#[test]
fn etcds_requests_go_back_to_etcd_unchanged() {
    let requests = [
        Request::Put(put()),
        Request::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 1 }),
        Request::AuthStatus(pb::AuthStatusRequest {}),
    ];
    for entry in requests.map(theirs) {
        let back = sent(received(&entry));
        assert_eq!(decode_request(&back.data), decode_request(&entry.data));
    }
}

#[test]
fn names_that_are_not_utf8_are_read_and_go_back_unchanged() {
    let role = pb::AuthRoleAddRequest { name: "ann".into() };
    for mut entry in [Request::Put(put()), Request::AuthRoleAdd(role)].map(theirs) {
        let latin1 = entry
            .data
            .iter()
            .map(|it| if *it == b'n' { 0xe4 } else { *it });
        entry.data = latin1.collect();
        let command = Command::decode(received(&entry)).unwrap();
        assert_eq!(command.header.unwrap().user, "a\u{10fee4}\u{10fee4}");
        assert!(matches!(command.verb, Some(Verb::Put(_) | Verb::Auth(_))));
        assert_eq!(sent(received(&entry)).data, entry.data);
    }
}

#[test]
fn a_write_of_the_v2_api_goes_back_unchanged() {
    let request = V2Request {
        method: "PUT".into(),
        path: "/1/key".into(),
        val: "v".into(),
    };
    let entry = Entry {
        data: request.encode_to_vec().into(),
        ..Entry::default()
    };
    assert_eq!(sent(received(&entry)).data, entry.data);
}

#[test]
fn a_command_that_is_fenced_to_another_term_has_no_effect_in_etcd() {
    let command = ours(Verb::Put(put()), TERM - 1);
    assert_eq!(sent(command.encode_to_vec()).data, "");
}

#[test]
fn an_expiry_needs_no_permission_in_etcd() {
    let expiry = LeaseRevoke {
        id: 5,
        expired_in_term: TERM,
    };
    let entry = sent(ours(Verb::LeaseRevoke(expiry), TERM).encode_to_vec());
    let header = decode_request(&entry.data).unwrap().header.unwrap();
    assert_eq!(
        (header.username.as_str(), header.auth_revision),
        ("root", u64::MAX)
    );
}

#[test]
fn membership_changes_survive_etcds_encoding() {
    let (id, peer_urls) = (u64::MAX, vec!["https://a:2380".to_owned()]);
    let add = |learners_max| MembershipChange::Add {
        id,
        peer_urls: peer_urls.clone(),
        learners_max,
    };
    let changes = [
        add(None),
        add(Some(2)),
        MembershipChange::Promote { id },
        MembershipChange::Remove { id },
        MembershipChange::Update { id, peer_urls },
    ];
    for made in changes {
        assert_eq!(change::decode(&change::encode(&made), 2).unwrap(), made);
    }
}

#[test]
fn frames_are_decoded_however_they_are_split() {
    let message = Message {
        entries: vec![theirs(Request::Put(put()))],
        ..Message::default()
    };
    let bytes = frame::encode(&[], &message).repeat(2);
    fuzz_etcd_messages(&bytes);
    for size in 1..bytes.len() {
        let (mut decoder, mut found) = (frame::Decoder::default(), Vec::new());
        for chunk in bytes.chunks(size) {
            decoder.push(chunk);
            found.extend(std::iter::from_fn(|| decoder.next().unwrap()));
        }
        assert_eq!(found, [message.clone(), message.clone()]);
    }
}

#[test]
fn short_appends_continue_the_message_before_them() {
    let entry = |index| Entry {
        index,
        ..theirs(Request::Put(put()))
    };
    let append = |index, last, commit| Message {
        r#type: MessageType::MsgApp.into(),
        from: 1,
        to: 2,
        term: TERM,
        log_term: TERM,
        index,
        entries: (index + 1..=last).map(entry).collect(),
        commit,
        ..Message::default()
    };
    let expected = [append(4, 5, 4), append(5, 7, 5), append(7, 7, 7)];
    let mut bytes = frame::encode(&[0, 2], &expected[0]).to_vec();
    for message in &expected[1..] {
        bytes.push(1);
        bytes.extend((message.entries.len() as u64).to_be_bytes());
        for entry in &message.entries {
            bytes.extend((entry.encoded_len() as u64).to_be_bytes());
            bytes.extend(entry.encode_to_vec());
        }
        bytes.extend(message.commit.to_be_bytes());
    }
    for size in 1..bytes.len() {
        let (mut decoder, mut appends) = <(frame::Decoder, Appends)>::default();
        let mut found = Vec::new();
        for chunk in bytes.chunks(size) {
            decoder.push(chunk);
            found.extend(std::iter::from_fn(|| appends.next(&mut decoder).unwrap()));
        }
        assert_eq!(found, expected);
    }
}

#[test]
fn a_huge_length_or_index_is_an_error() {
    let mut decoder = frame::Decoder::default();
    decoder.push(&[0xff; 8]);
    decoder.next().unwrap_err();
    let message = Message {
        index: u64::MAX,
        ..Message::default()
    };
    frame::decode(message.encode_to_vec().into()).unwrap_err();
}
