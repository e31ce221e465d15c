//! A command in the log, and the request that waits for its outcome.

use super::reply::Reply;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::DecodeError;
use std::{fmt, ops::Deref, sync::Arc};
use sternpost_proto::{
    decode_command, encode_command,
    internal::{Command, command::Verb},
};

/// The content of a normal log entry: a shared [`Proposal`].
#[derive(Clone, Debug)]
pub struct Data(pub Arc<Proposal>);

impl Data {
    /// Creates a local proposal. The command is encoded into a new allocation and decoded from that
    /// copy, so that the proposal does not keep the buffers of the request in memory. Fails if the
    /// command is nested more deeply than decoding allows, because no member could read such a
    /// command back from the log.
    pub fn propose(command: Command) -> Result<Self, DecodeError> {
        let encoded = Bytes::from(encode_command(&command));
        // Two decoded copies of a transaction may not fit into memory.
        drop(command);
        let own = decode_command(&encoded)?;
        Ok(Self(Arc::new(Proposal {
            encoded,
            command: Mutex::new(Some(Arc::new(own))),
            reply: Mutex::new(None),
        })))
    }

    /// Decodes a proposal that a follower has forwarded to the leader of `term`. Returns `None` if
    /// the bytes are not a command, or if the command is not fenced to that term. A fenced command
    /// is valid only in the term given by `proposed_in_term` in its header.
    pub(crate) fn forwarded(encoded: Bytes, term: u64) -> Option<Self> {
        let data = Self::from_encoded(encoded);
        let command = data.command().ok()?;
        let header = command.header.as_ref()?;
        (header.proposed_in_term == term && term != 0).then_some(())?;
        command.verb.as_ref()?;
        Some(data)
    }

    /// A proposal read from the log or from a peer. It is decoded on first use.
    pub fn from_encoded(encoded: Bytes) -> Self {
        Self(Arc::new(Proposal {
            encoded,
            command: Mutex::new(None),
            reply: Mutex::new(None),
        }))
    }
}

impl Data {
    /// Sets the reply channel.
    pub(crate) fn answer_to(&self, reply: Reply) {
        *self.reply.lock() = Some(reply);
    }

    /// Whether the proposal was made on this member and its caller has stopped waiting.
    pub(crate) fn is_abandoned(&self) -> bool {
        let reply = self.reply.lock();
        reply.as_ref().is_some_and(|reply| reply.sender.is_closed())
    }
}

impl Deref for Data {
    type Target = Proposal;

    fn deref(&self) -> &Proposal {
        &self.0
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&*self.0, f)
    }
}

/// A command that is proposed, replicated and applied.
pub struct Proposal {
    encoded: Bytes,
    command: Mutex<Option<Arc<Command>>>,
    reply: Mutex<Option<Reply>>,
}

impl Proposal {
    /// The encoded command, as stored in the log.
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// The decoded command. Its `Bytes` fields are slices of `encoded`.
    pub fn command(&self) -> Result<Arc<Command>, DecodeError> {
        if let Some(command) = &*self.command.lock() {
            return Ok(command.clone());
        }
        let command = Arc::new(decode_command(&self.encoded)?);
        Ok(self.command.lock().get_or_insert(command).clone())
    }

    /// Frees the decoded command until its next use. The log's cache counts only encoded bytes.
    pub(crate) fn drop_decoded(&self) {
        let _decoded = self.command.lock().take();
    }

    /// Whether a request on this member still needs the outcome.
    pub(crate) fn is_awaited(&self) -> bool {
        self.reply.lock().is_some()
    }

    /// Takes the reply channel. Only its holder can answer, so a request gets one answer at most.
    pub fn take_reply(&self) -> Option<Reply> {
        self.reply.lock().take()
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match &*self.command.lock() {
            Some(command) => verb_name(command),
            None => "command",
        };
        write!(f, "{verb}({} bytes)", self.encoded.len())
    }
}

/// Prints the same summary as `Display`: the command may contain secrets, which must not be logged.
impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn verb_name(command: &Command) -> &'static str {
    match command.verb {
        None => "nothing",
        Some(Verb::Put(_)) => "put",
        Some(Verb::DeleteRange(_)) => "delete_range",
        Some(Verb::Txn(_)) => "txn",
        Some(Verb::Compaction(_)) => "compaction",
        Some(Verb::LeaseGrant(_)) => "lease_grant",
        Some(Verb::LeaseRevoke(_)) => "lease_revoke",
        Some(Verb::LeaseCheckpoints(_)) => "lease_checkpoints",
        Some(Verb::Alarm(_)) => "alarm",
        Some(Verb::MemberAttributes(_)) => "member_attributes",
        Some(Verb::ClusterVersion(_)) => "cluster_version",
        Some(Verb::Downgrade(_)) => "downgrade",
        Some(Verb::Limits(_)) => "limits",
        Some(Verb::Auth(_)) => "auth",
        Some(Verb::Login(_)) => "login",
        Some(Verb::DigestBase(_)) => "digest_base",
        Some(Verb::RaiseRevision(_)) => "raise_revision",
    }
}
