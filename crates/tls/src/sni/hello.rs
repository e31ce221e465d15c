//! Accepts server names that Go accepts and rustls rejects: `host:2379`, `[::1]`, `a..b`.
//!
//! A client sends the server name (SNI) unencrypted in its first message, the `ClientHello`. etcd
//! has only one certificate and ignores the name. rustls aborts the handshake if the name isn't a
//! valid host name, and this check can't be turned off. So before rustls sees such a name, [`mask`]
//! changes the type of the extension that carries it. rustls doesn't know the new type and skips
//! the extension.
//!
//! Both ends must sign and hash the messages exactly as they were sent. So [`original`] restores
//! the extension type wherever rustls signs or hashes them. A mistake in this code can make a
//! handshake fail, but can't admit an unauthorized client.

use rustls::pki_types::ServerName;
use std::{borrow::Cow, ops::Range};

/// Type of the extension `server_name`, and the private type that replaces it.
const SERVER_NAME: [u8; 2] = [0, 0];
const MASKED: [u8; 2] = [0xff, 0x5a];

/// Type of a record with handshake messages.
pub const HANDSHAKE: u8 = 22;
/// Length of the record header: type, version and length.
pub const RECORD_HEADER_BYTES: usize = 5;
const CLIENT_HELLO: u8 = 1;
/// Length of the message header: type and length.
const MESSAGE_HEADER_BYTES: usize = 4;
/// Length of the version and the random bytes at the start of a `ClientHello`.
const HELLO_START_BYTES: usize = 34;

/// Masks the server name if the record is one complete `ClientHello` with a name that Go accepts
/// but rustls rejects. Returns whether the name was masked.
pub fn mask(record: &mut [u8]) -> bool {
    let found = record
        .get(RECORD_HEADER_BYTES..)
        .filter(|messages| message_end(messages) == Some(messages.len()))
        .and_then(masked_at);
    let Some(at) = found else { return false };
    record[RECORD_HEADER_BYTES..][at].copy_from_slice(&MASKED);
    true
}

/// Undoes the masking, and returns the handshake messages as they were sent.
pub fn original(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut all = Cow::Borrowed(messages);
    let mut start = 0;
    while let Some(end) = message_end(&messages[start..]) {
        let message = &messages[start..start + end];
        let masked = extensions(message).and_then(|mut all| all.find(|one| one.number == MASKED));
        if let Some(masked) = masked {
            let at = start + masked.at.start..start + masked.at.end;
            all.to_mut()[at].copy_from_slice(&SERVER_NAME);
        }
        start += end;
    }
    all
}

/// The end of the first message; `None` if the message is incomplete.
fn message_end(messages: &[u8]) -> Option<usize> {
    let &[_, high, middle, low] = messages.first_chunk()?;
    let length = u32::from_be_bytes([0, high, middle, low]);
    let end = MESSAGE_HEADER_BYTES + usize::try_from(length).ok()?;
    (end <= messages.len()).then_some(end)
}

/// An extension of a `ClientHello`.
struct Extension<'a> {
    number: [u8; 2],
    /// The position of its type in the message.
    at: Range<usize>,
    data: &'a [u8],
}

/// The extensions of a `ClientHello`, up to the first malformed one; `None` for other messages.
fn extensions(message: &[u8]) -> Option<impl Iterator<Item = Extension<'_>>> {
    if message.first() != Some(&CLIENT_HELLO) {
        return None;
    }
    let rest = message.get(MESSAGE_HEADER_BYTES + HELLO_START_BYTES..)?;
    let (_session, rest) = list::<1>(rest)?;
    let (_suites, rest) = list::<2>(rest)?;
    let (_compressions, rest) = list::<1>(rest)?;
    let (mut left, behind) = list::<2>(rest)?;
    let end = message.len() - behind.len();
    Some(std::iter::from_fn(move || {
        let at = end - left.len();
        let (number, rest) = left.split_first_chunk::<2>()?;
        let (data, rest) = list::<2>(rest)?;
        left = rest;
        Some(Extension {
            number: *number,
            at: at..at + 2,
            data,
        })
    }))
}

/// Splits off a list with a length prefix, and returns the list and the rest.
fn list<const LENGTH_BYTES: usize>(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    let length = length
        .iter()
        .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    rest.split_at_checked(length)
}

/// The position of the extension type to replace, if the server name is one that Go accepts but
/// rustls rejects.
fn masked_at(message: &[u8]) -> Option<Range<usize>> {
    let mut found = None;
    for extension in extensions(message)? {
        match extension.number {
            // The client already uses the private type, so `original` couldn't distinguish that
            // extension from the masked one.
            MASKED => return None,
            SERVER_NAME if is_rejected_name(extension.data) => found = Some(extension.at),
            _ => {}
        }
    }
    found
}

/// Whether the extension holds exactly one name, and Go accepts it but rustls doesn't.
fn is_rejected_name(data: &[u8]) -> bool {
    const HOST_NAME: u8 = 0;
    let name = list::<2>(data)
        .and_then(|(names, rest)| names.split_first().filter(|_| rest.is_empty()))
        .filter(|(kind, _)| **kind == HOST_NAME)
        .and_then(|(_, name)| list::<2>(name))
        .filter(|(_, rest)| rest.is_empty());
    name.is_some_and(|(name, _)| {
        !name.is_empty() && !name.ends_with(b".") && ServerName::try_from(name).is_err()
    })
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Builds a record with a `ClientHello` that has two extensions. The second holds this server
    /// name.
    pub fn record(name: &[u8]) -> Vec<u8> {
        let with_length = |bytes: &[u8]| {
            let length = u16::try_from(bytes.len()).unwrap();
            [&length.to_be_bytes(), bytes].concat()
        };
        let names = with_length(&[&[0], with_length(name).as_slice()].concat());
        let server_name = [&SERVER_NAME[..], &with_length(&names)].concat();
        let other = [0, 23, 0, 0];
        let extensions = with_length(&[&other[..], &server_name].concat());
        let start = [&[3, 3][..], &[7; 32], &[0], &[0, 2, 0x13, 1], &[1, 0]].concat();
        let hello = [start, extensions].concat();
        let length = u32::try_from(hello.len()).unwrap().to_be_bytes();
        let message = [&[CLIENT_HELLO], &length[1..], &hello].concat();
        [&[HANDSHAKE, 3, 1], with_length(&message).as_slice()].concat()
    }

    #[test]
    fn only_names_that_rustls_rejects_are_masked() {
        let table: [(&[u8], bool); 9] = [
            (b"host:2379", true),
            (b"[::1]", true),
            (b"a..b", true),
            (b"x-", true),
            (b"a.example", false),
            (b"10.0.0.1", false),
            // Go rejects these, too.
            (b"", false),
            (b"a..b.", false),
            (b".", false),
        ];
        for (name, expected) in table {
            let sent = record(name);
            let mut seen = sent.clone();
            assert_eq!(mask(&mut seen), expected, "{name:?}");
            assert_eq!(seen != sent, expected);
            let messages = &seen[RECORD_HEADER_BYTES..];
            assert_eq!(*original(messages), sent[RECORD_HEADER_BYTES..]);
            // The name is also restored if another message precedes the `ClientHello`. This happens
            // in the transcript of a handshake with a second `ClientHello`.
            let both = [&[254, 0, 0, 1, 0], messages].concat();
            assert_eq!(original(&both)[5..], sent[RECORD_HEADER_BYTES..]);
        }
    }

    #[test]
    fn truncated_or_ambiguous_hello_is_not_masked() {
        let sent = record(b"a..b");
        for end in 0..sent.len() {
            assert!(!mask(&mut sent[..end].to_vec()), "{end}");
        }
        let mut masked = sent.clone();
        assert!(mask(&mut masked));
        assert!(
            !mask(&mut masked.clone()),
            "the private type is already in use"
        );
    }
}
