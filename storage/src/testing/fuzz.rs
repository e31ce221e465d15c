//! Fuzz targets: functions that accept arbitrary bytes and panic if an invariant is violated.

use crate::{
    apply::{Entry, EntryPayload},
    ids::{LogMark, Revision},
    schema::{meta::StateRow, rows, varint},
    state_machine::StateMachine,
};
use bytes::{Buf as _, Bytes};
use prost::Message as _;
use std::sync::Arc;
use sternpost_proto::internal::{Command, CommandHeader, command::Verb};

/// The maximum number of commands per input. Further commands are ignored, because a longer input
/// finds no new cases.
const COMMANDS_MAX: usize = 64;

/// Applies arbitrary commands, each prefixed with a two-byte length. Checks
/// that nothing panics. Also checks that two state machines that batch the commands differently get
/// the same results, digest, hash and faults.
pub fn fuzz_commands(data: &[u8]) {
    let entries = entries(data);
    let mut whole = StateMachine::in_memory();
    let mut single = StateMachine::in_memory();
    let at_once = whole.apply_batch(&entries).map(|batch| batch.outcomes);
    let one_by_one: Result<Vec<_>, _> = entries
        .iter()
        .map(|entry| single.apply_batch(std::slice::from_ref(entry)))
        .collect();
    match (at_once, one_by_one) {
        (Ok(at_once), Ok(one_by_one)) => {
            let one_by_one: Vec<_> = one_by_one
                .into_iter()
                .flat_map(|batch| batch.outcomes)
                .collect();
            assert_eq!(
                format!("{at_once:?}"),
                format!("{one_by_one:?}"),
                "the results depend on the batching"
            );
            compare(&whole, &single);
        }
        (Err(_), Err(_)) => {}
        (at_once, one_by_one) => panic!(
            "the faults depend on the batching: in one batch {:?}, one by one {:?}",
            at_once.map(|outcomes| outcomes.len()),
            one_by_one.map(|batches| batches.len())
        ),
    }
}

fn compare(whole: &StateMachine, single: &StateMachine) {
    let (whole, single) = (whole.read_handle().view(), single.read_handle().view());
    assert_eq!(
        whole.state_digest(),
        single.state_digest(),
        "the digest depends on the batching"
    );
    assert_eq!(
        whole.revision(),
        single.revision(),
        "the revision depends on the batching"
    );
    let hash = |view: &Arc<crate::ReadView>| {
        let mut task = view.hash_kv(0).expect("the current revision is readable");
        loop {
            if let Some(hash) = task.step(usize::MAX).expect("memory does not fail") {
                return hash;
            }
        }
    };
    assert_eq!(
        hash(&whole),
        hash(&single),
        "the hash depends on the batching"
    );
}

/// Encodes commands as input for [`fuzz_commands`].
pub fn commands_input(payloads: &[EntryPayload]) -> Vec<u8> {
    let mut input = Vec::new();
    for payload in payloads {
        if let EntryPayload::Command(command) = payload {
            let bytes = command.encode_to_vec();
            input.extend(
                u16::try_from(bytes.len())
                    .expect("a short command")
                    .to_le_bytes(),
            );
            input.extend(bytes);
        }
    }
    input
}

/// Decodes arbitrary bytes as stored rows. Checks that nothing panics, that encoding a decoded row
/// gives the original bytes, and that escaping preserves the order of keys.
pub fn fuzz_rows(data: &[u8]) {
    let mut out = Vec::new();
    if let Ok((header, value)) = rows::decode_current(b"key", data) {
        rows::encode_current(&mut out, &header, value);
        assert_eq!(
            rows::decode_current(b"key", &out).ok(),
            Some((header, value)),
            "a row of cur"
        );
    }
    if let Ok(row) = rows::decode_log(Revision::new(2, 0), data) {
        out.clear();
        rows::encode_log(&mut out, &row);
        assert_eq!(
            rows::decode_log(Revision::new(2, 0), &out).ok(),
            Some(row),
            "a row of log"
        );
    }
    if let Ok(row) = rows::decode_ver(b"key", data) {
        out.clear();
        rows::encode_ver(&mut out, row);
        assert_eq!(
            rows::decode_ver(b"key", &out).ok(),
            Some(row),
            "a row of ver"
        );
    }
    if let Ok(state) = StateRow::decode(data) {
        out.clear();
        state.encode(&mut out);
        assert_eq!(StateRow::decode(&out).ok(), Some(state), "the state row");
    }
    if let Ok(revision) = rows::decode_log_key(data) {
        assert_eq!(rows::log_key(revision), data, "a key of log");
    }
    let mut rest = data;
    if let Some(number) = varint::take(&mut rest) {
        out.clear();
        varint::put(&mut out, number);
        assert_eq!(varint::take(&mut &out[..]), Some(number), "a varint");
    }
    fuzz_version_keys(data);
}

/// Checks the escaping of keys in the column family `ver`, using the two halves of the input as
/// keys.
fn fuzz_version_keys(data: &[u8]) {
    if let Ok((prefix, _)) = rows::split_ver_key(data) {
        let mut key = Vec::new();
        if rows::unescape_ver_prefix(prefix, &mut key).is_ok() {
            let mut again = Vec::new();
            rows::put_ver_prefix(&mut again, &key);
            assert_eq!(again, prefix, "the prefix of a key of ver");
        }
    }
    let (a, b) = data.split_at(data.len() / 2);
    let version_key = |key: &[u8], main: i64| {
        let mut out = Vec::new();
        rows::put_ver_key(&mut out, key, Revision::new(main, 0));
        out
    };
    assert_eq!(
        version_key(a, 2).cmp(&version_key(b, 2)),
        a.cmp(b),
        "the order of {a:?} and {b:?}"
    );
    assert!(
        version_key(a, 3) < version_key(a, 2),
        "a newer version comes first"
    );
    if a != b {
        assert_eq!(
            version_key(a, 2).cmp(&version_key(b, 3)),
            a.cmp(b),
            "rows sort by key first, then by revision"
        );
    }
}

/// Splits the input into key-value pairs. Each pair starts with the length of its key (one byte)
/// and the length of its value (two bytes).
pub(super) fn pairs(data: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut rest = data;
    let mut take = move |length: usize| {
        let (taken, left) = rest.split_at(length.min(rest.len()));
        rest = left;
        taken
    };
    std::iter::from_fn(move || {
        let &[key, low, high] = take(3).first_chunk()?;
        let key = take(key.into());
        Some((key, take(u16::from_le_bytes([low, high]).into())))
    })
}

/// Creates an in-memory machine and applies these commands.
pub(super) fn applied(verbs: impl IntoIterator<Item = Verb>) -> StateMachine {
    let mut machine = StateMachine::in_memory();
    for (index, verb) in (0..).zip(verbs) {
        let command = Command {
            header: Some(CommandHeader {
                feature_level: 1,
                ..Default::default()
            }),
            verb: Some(verb),
        };
        let entry = Entry {
            is_awaited: true,
            mark: LogMark { term: 1, index },
            payload: EntryPayload::Command(Arc::new(command)),
        };
        machine.apply_batch(&[entry]).expect("memory does not fail");
    }
    machine
}

/// Decodes entries. Bytes that aren't a valid command result in a blank entry.
fn entries(data: &[u8]) -> Vec<Entry> {
    let mut rest = data;
    let mut entries = Vec::new();
    while rest.len() >= 2 && entries.len() < COMMANDS_MAX {
        let length = usize::from(rest.get_u16_le()).min(rest.len());
        let bytes = Bytes::copy_from_slice(&rest[..length]);
        rest.advance(length);
        let payload = match sternpost_proto::decode_command(&bytes) {
            Ok(command) => EntryPayload::Command(Arc::new(command)),
            Err(_) => EntryPayload::Blank,
        };
        let index = u64::try_from(entries.len()).expect("few entries");
        entries.push(Entry {
            is_awaited: true,
            mark: LogMark { term: 1, index },
            payload,
        });
    }
    entries
}
