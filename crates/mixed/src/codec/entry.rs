//! Converts log entries to etcd's form and back.
//!
//! An entry may pass through members of both kinds any number of times, and must have the same
//! effect on all of them. Its proposer must also recognize it. So each form carries what the other
//! would lose (`proto/internal/mixed.proto`).

use super::request;
use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use prost::Message as _;
use sternpost_datadir::{
    names,
    takeover::{Translator, decode_request, writes_v2_key},
};
use sternpost_proto::{
    decode_command,
    etcdlog::{
        Entry, EntryType, InternalRaftRequest, RequestHeader, internal_raft_request::Request,
    },
    internal::{
        Blank, Command, CommandHeader, LeaseCheckpoints, LogEntry, Login, RelayedCommand,
        RelayedRequest, command::Verb, log_entry::Payload, relayed_command, relayed_request,
    },
};

/// The field numbers that lead to the user in the header of a request.
const USER: &[u32] = &[100, 2];

/// etcd's form of one of our entries.
pub(crate) fn to_etcd(entry: &LogEntry) -> anyhow::Result<Entry> {
    let id = entry.log_id.unwrap_or_default();
    let (kind, data) = match &entry.payload {
        None | Some(Payload::Blank(_)) => (EntryType::EntryNormal, Bytes::new()),
        Some(Payload::Command(command)) => (EntryType::EntryNormal, request_of(command, id.term)?),
        Some(Payload::EtcdChange(change)) => (EntryType::EntryConfChange, change.encoded.clone()),
        Some(Payload::Membership(membership)) => {
            let extension = RelayedRequest {
                membership: Some(membership.clone()),
                ..RelayedRequest::default()
            };
            let request = encode(request::nothing(), RequestHeader::default());
            (EntryType::EntryNormal, joined(&request, &extension))
        }
    };
    Ok(Entry {
        r#type: kind.into(),
        term: id.term,
        index: id.index,
        data,
    })
}

/// The data of etcd's entry for a command in an entry of `term`.
pub(crate) fn request_of(command: &Bytes, term: u64) -> anyhow::Result<Bytes> {
    let relayed = RelayedCommand::decode(command.clone())?;
    let header = relayed.header.unwrap_or_default();
    // etcd would apply a command that is fenced to another term.
    if ![0, term].contains(&header.proposed_in_term) {
        return Ok(Bytes::new());
    }
    let is_etcds = header.member_id == 0;
    let mut etcd_header = RequestHeader {
        id: header.id,
        username: header.user.clone(),
        auth_revision: header.auth_revision,
    };
    let mut extension = RelayedRequest::default();
    if !is_etcds {
        let (header, verb) = (Some(header), None);
        extension.command = Command { header, verb }.encode_to_vec().into();
    }
    if !relayed.etcd_request.is_empty() {
        return Ok(joined(&relayed.etcd_request, &extension));
    }
    if let Some(verb) = relayed.verb {
        extension.header = Some(etcd_header);
        extension.request = Some(match verb {
            relayed_command::Verb::Put(it) => relayed_request::Request::Put(it),
            relayed_command::Verb::DeleteRange(it) => relayed_request::Request::DeleteRange(it),
            relayed_command::Verb::Txn(it) => relayed_request::Request::Txn(it),
        });
        return Ok(extension.encode_to_vec().into());
    }
    let decoded = Command::decode(command.clone())?;
    let verb = decoded.verb.context("the command is unknown")?;
    if matches!(&verb, Verb::LeaseRevoke(revoke) if revoke.expired_in_term != 0) {
        // In etcd, an expiry is a revocation by root. No later change of users may reject it.
        (etcd_header.username, etcd_header.auth_revision) = ("root".to_owned(), u64::MAX);
    }
    extension.command = command.clone();
    let request = encode(request::of(verb, is_etcds), etcd_header);
    Ok(joined(&request, &extension))
}

/// A proposal that changes nothing, as an etcd member would send it.
pub(crate) fn without_effect() -> Entry {
    let request = request::of(Verb::LeaseCheckpoints(LeaseCheckpoints::default()), true);
    let header = RequestHeader {
        id: rand::random(),
        ..RequestHeader::default()
    };
    Entry {
        data: encode(request, header).into(),
        ..Entry::default()
    }
}

fn encode(request: Request, header: RequestHeader) -> Vec<u8> {
    let request = InternalRaftRequest {
        id: 0,
        header: Some(header),
        request: Some(request),
    };
    request.encode_to_vec()
}

/// Adds the fields of `more` to an encoded message.
fn joined(encoded: &[u8], more: &impl prost::Message) -> Bytes {
    [encoded, &more.encode_to_vec()].concat().into()
}

/// Our form of the data of a normal entry of etcd.
pub(crate) fn from_etcd(entry: &Entry, translator: &Translator) -> anyhow::Result<Payload> {
    if entry.data.is_empty() {
        return Ok(Payload::Blank(Blank::default()));
    }
    // A request of the v2 API has other fields under the same numbers, and no header.
    let relayed = names::decode::<RelayedRequest>(&entry.data, &[USER]).ok();
    let relayed = relayed.filter(|it| it.header.is_some()).unwrap_or_default();
    if let Some(membership) = relayed.membership {
        return Ok(Payload::Membership(membership));
    }
    let unreadable = |error| anyhow!("entry {} can't be read: {error}", entry.index);
    let own = decode_command(&relayed.command).map_err(unreadable)?;
    if own.verb.is_some() {
        return Ok(Payload::Command(relayed.command));
    }
    let mut command = RelayedCommand {
        header: own.header.or_else(|| Some(header_of(&relayed))),
        ..RelayedCommand::default()
    };
    // Only the whole entry keeps the bytes of such a name.
    let is_escaped = relayed
        .header
        .is_some_and(|it| names::is_escaped(&it.username));
    let Some(request) = relayed.request.filter(|_| !is_escaped) else {
        command.etcd_request = entry.data.clone();
        let (header, verb) = (None, Some(verb_of(entry, translator)?));
        let verb = Command { header, verb }.encode_to_vec();
        return Ok(Payload::Command(joined(&verb, &command)));
    };
    command.verb = Some(match request {
        relayed_request::Request::Put(it) => relayed_command::Verb::Put(it),
        relayed_request::Request::DeleteRange(it) => relayed_command::Verb::DeleteRange(it),
        relayed_request::Request::Txn(it) => relayed_command::Verb::Txn(it),
    });
    let encoded = Bytes::from(command.encode_to_vec());
    // A member that can't decode a committed entry stops, so the entry must not reach the log.
    decode_command(&encoded).map_err(unreadable)?;
    Ok(Payload::Command(encoded))
}

fn header_of(request: &RelayedRequest) -> CommandHeader {
    let header = request.header.clone().unwrap_or_default();
    CommandHeader {
        id: if request.id == 0 {
            header.id
        } else {
            request.id
        },
        user: header.username,
        auth_revision: header.auth_revision,
        feature_level: 1,
        ..CommandHeader::default()
    }
}

/// Whether an entry of etcd writes a key of the v2 API.
pub(crate) fn writes_v2(entry: &Entry) -> bool {
    let request = decode_request(&entry.data).and_then(|it| it.request);
    matches!(request, Some(Request::V2(request)) if writes_v2_key(&request))
}

/// The verb with the effect of a request. For a request without effect, an empty list of
/// checkpoints.
fn verb_of(entry: &Entry, translator: &Translator) -> anyhow::Result<Verb> {
    let verb = match decode_request(&entry.data).and_then(|it| it.request) {
        Some(Request::Authenticate(login)) if !login.simple_token.is_empty() => {
            Some(Verb::Login(Login {
                user: login.name,
                etcd_letters: login.simple_token,
                ..Login::default()
            }))
        }
        Some(Request::V2(request)) if writes_v2_key(&request) => {
            tracing::warn!(index = entry.index, "skipping a write of the v2 API");
            None
        }
        _ => {
            let command = translator.command(entry.index, &entry.data)?;
            command.and_then(|it| it.verb)
        }
    };
    Ok(verb.unwrap_or(Verb::LeaseCheckpoints(LeaseCheckpoints::default())))
}
