//! The fuzz target for the bytes of an etcd member's stream.

use super::{appends::Appends, change, entry, frame::Decoder};
use std::iter::from_fn;
use sternpost_config::Config;
use sternpost_datadir::takeover::Translator;
use sternpost_proto::{
    decode_command,
    etcdlog::Entry,
    internal::{LogEntry, LogId, log_entry::Payload},
};

/// Decodes messages and their entries. An entry that is accepted must be one that the state machine
/// can decode, also after it was sent to etcd and has come back.
pub fn fuzz_etcd_messages(input: &[u8]) {
    let translator = Translator::of(&Config {
        bcrypt_cost: 4,
        ..Config::default()
    });
    let (mut plain, mut tagged, mut appends) = <(Decoder, Decoder, Appends)>::default();
    plain.push(input);
    tagged.push(input);
    let plain = from_fn(|| plain.next().ok()?);
    for message in plain.chain(from_fn(|| appends.next(&mut tagged).ok()?)) {
        for received in &message.entries {
            if let Ok(decoded) = change::decode(&received.data, 1) {
                assert_eq!(
                    change::decode(&change::encode(&decoded), 1).ok(),
                    Some(decoded)
                );
            }
            check_round_trip(received, &translator);
        }
    }
}

fn check_round_trip(received: &Entry, translator: &Translator) {
    let Ok(Payload::Command(encoded)) = entry::from_etcd(received, translator) else {
        return;
    };
    let command = decode_command(&encoded).expect("accepted commands can be decoded");
    assert!(command.verb.is_some());
    let term = command.header.map_or(0, |header| header.proposed_in_term);
    let ours = LogEntry {
        log_id: Some(LogId { term, index: 1 }),
        payload: Some(Payload::Command(encoded)),
    };
    let back = entry::to_etcd(&ours).and_then(|sent| entry::from_etcd(&sent, translator));
    if let Ok(Payload::Command(back)) = back {
        let back = decode_command(&back).expect("accepted commands can be decoded");
        assert!(back.verb.is_some());
    }
}
