//! The requests of the commands that work with the user's own keys and permissions.

use super::{cause::RemoteError, endpoint::Endpoint, methods::RESPONSE_BYTES_MAX};
use std::{error::Error, fmt};
use sternpost_migrate::needs_login;
use sternpost_process::text::escape;
use sternpost_proto::etcdserverpb::{self as pb, kv_client::KvClient};
use tonic::{Code, Request, Response, Status, transport::Channel};

/// Why a request for keys has failed.
#[derive(Debug)]
pub enum KeyError {
    /// The user lacks a permission.
    Denied,
    /// The revision is compacted. A watch also learns the revision of the compaction.
    Compacted(Option<i64>),
    /// A put names a lease that has ended.
    NoLease,
    /// The request exceeds a limit of the server, and would do so again.
    TooLarge(String),
    /// The server lacks the resources for the request.
    Exhausted(String),
    /// Any other failure.
    Failed(String),
}

impl KeyError {
    fn of(status: &Status) -> Option<Self> {
        let text = escape(status.message().as_bytes());
        Some(match status.code() {
            _ if needs_login(status) => return None,
            Code::PermissionDenied => Self::Denied,
            Code::OutOfRange => Self::Compacted(None),
            Code::NotFound => Self::NoLease,
            Code::InvalidArgument => Self::TooLarge(text),
            Code::ResourceExhausted => Self::Exhausted(text),
            _ => return None,
        })
    }
}

impl From<RemoteError> for KeyError {
    fn from(error: RemoteError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Denied => {
                "permission denied: name only keys that the user may access, or pass another --user"
            }
            Self::Compacted(_) => "the history was compacted meanwhile: run the command again",
            Self::NoLease => "the lease has ended",
            Self::TooLarge(text) | Self::Exhausted(text) | Self::Failed(text) => text,
        })
    }
}

impl Error for KeyError {}

impl Endpoint<'_> {
    /// Sends a transaction, which must be safe to send twice.
    pub async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, KeyError> {
        self.for_keys(request, async |channel, request| {
            let mut client = KvClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
            client.txn(request).await
        })
        .await
    }

    /// Counts the keys of a range.
    pub async fn count(&self, request: pb::RangeRequest) -> Result<i64, KeyError> {
        let request = pb::RangeRequest {
            count_only: true,
            ..request
        };
        let range = async |channel, request| KvClient::new(channel).range(request).await;
        Ok(self.for_keys(request, range).await?.count)
    }

    async fn for_keys<Q: Clone, A>(
        &self,
        message: Q,
        method: impl AsyncFn(Channel, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, KeyError> {
        let typed = async |channel, request| match method(channel, request).await {
            Ok(answer) => Ok(answer.map(Ok)),
            Err(status) => match KeyError::of(&status) {
                Some(error) => Ok(Response::new(Err(error))),
                None => Err(status),
            },
        };
        self.call(self.cluster.command_timeout, message, typed)
            .await?
    }
}
