//! Converts peer errors to and from gRPC statuses.

use crate::{
    guard::Refusal,
    peer::transport::{FOREIGN_SERVER, Incoming, PeerError},
};
use futures_util::StreamExt as _;
use std::{error::Error as _, iter::successors};
use tonic::{Code, Status, Streaming, metadata::MetadataValue};

/// The metadata key that is set if a call is refused because the caller was permanently removed.
/// The status code alone can't show this, because a proxy between members may refuse a call with
/// the same code.
pub(in crate::peer) const REMOVED: &str = "sternpost-removed";
/// The value of [`REMOVED`] if the caller has writes that the callee lacks.
const WITH_WRITES: &str = "with-writes";
/// The metadata key that is set if the caller belongs to another cluster.
const OTHER_CLUSTER: &str = "sternpost-other-cluster";

/// Whether another member has refused a call because this member was permanently removed.
fn is_removal_error(refusal: &Status) -> bool {
    refusal.metadata().contains_key(REMOVED)
}

impl From<Refusal> for PeerError {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::Removed => Self::Removed,
            Refusal::RemovedWithWrites => Self::RemovedWithWrites,
            Refusal::OtherCluster { .. } => Self::OtherCluster(text),
            Refusal::Starting
            | Refusal::Undecided
            | Refusal::PrefersAnother
            | Refusal::Stopping => Self::Unreachable(text),
            Refusal::Stopped(_) => Self::Broken(text),
            _ => Self::Refused(text),
        }
    }
}

impl From<PeerError> for Status {
    fn from(error: PeerError) -> Self {
        let code = match &error {
            PeerError::Refused(_) | PeerError::OtherCluster(_) | PeerError::ForeignServer => {
                Code::FailedPrecondition
            }
            PeerError::Removed | PeerError::RemovedWithWrites => Code::PermissionDenied,
            PeerError::TimedOut => Code::DeadlineExceeded,
            PeerError::Unreachable(_) | PeerError::Broken(_) => Code::Unavailable,
        };
        let marker = match error {
            PeerError::Removed => Some((REMOVED, "true")),
            PeerError::RemovedWithWrites => Some((REMOVED, WITH_WRITES)),
            PeerError::OtherCluster(_) => Some((OTHER_CLUSTER, "true")),
            _ => None,
        };
        let text = match error {
            PeerError::Refused(text)
            | PeerError::OtherCluster(text)
            | PeerError::Unreachable(text)
            | PeerError::Broken(text) => text,
            PeerError::ForeignServer => FOREIGN_SERVER.to_owned(),
            PeerError::Removed | PeerError::RemovedWithWrites | PeerError::TimedOut => {
                error.to_string()
            }
        };
        let mut status = Self::new(code, text);
        if let Some((key, value)) = marker {
            let metadata = status.metadata_mut();
            metadata.insert(key, MetadataValue::from_static(value));
        }
        status
    }
}

impl From<Status> for PeerError {
    fn from(status: Status) -> Self {
        if is_removal_error(&status) {
            return if status
                .metadata()
                .get(REMOVED)
                .is_some_and(|it| it == WITH_WRITES)
            {
                Self::RemovedWithWrites
            } else {
                Self::Removed
            };
        }
        let text = with_causes(&status);
        if status.metadata().contains_key(OTHER_CLUSTER) {
            return Self::OtherCluster(text);
        }
        // Older versions of etcd have a gRPC server on the peer port.
        if is_http1_response(&status) || text.contains("unknown service sternpost.") {
            return Self::ForeignServer;
        }
        match status.code() {
            Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied => {
                Self::Refused(text)
            }
            Code::DeadlineExceeded => Self::TimedOut,
            Code::Unavailable => Self::Unreachable(text),
            _ => Self::Broken(format!("{:?}: {text}", status.code())),
        }
    }
}

/// etcd responds in HTTP/1.1, whose status line reads as an oversized HTTP/2 frame.
fn is_http1_response(status: &Status) -> bool {
    successors(status.source(), |cause| (*cause).source())
        .filter_map(|cause| cause.downcast_ref::<h2::Error>())
        .any(|error| error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR))
}

/// The message of a status with all its causes. The message alone may report only a broken
/// connection, while a cause says that a certificate was refused.
fn with_causes(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut cause = status.source();
    while let Some(error) = cause {
        let message = error.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        cause = error.source();
    }
    text
}

/// Wraps a stream from a peer, converting its gRPC statuses to peer errors.
pub(in crate::peer) fn incoming<T: Send + 'static>(
    streaming: Streaming<T>,
) -> Incoming<'static, T> {
    Box::pin(streaming.map(|message| message.map_err(PeerError::from)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_failure_does_not_depend_on_its_text() {
        let other = PeerError::OtherCluster("any text".into());
        assert_eq!(PeerError::from(Status::from(other.clone())), other);
        let oversized = Status::from_error(h2::Error::from(h2::Reason::FRAME_SIZE_ERROR).into());
        assert_eq!(PeerError::from(oversized), PeerError::ForeignServer);
        let quoted = PeerError::from(Status::internal("frame with invalid size"));
        assert_ne!(quoted, PeerError::ForeignServer);
    }

    #[test]
    fn a_refusal_by_a_proxy_does_not_count_as_removal() {
        let removed = Status::from(PeerError::Removed);
        assert!(is_removal_error(&removed));
        assert_eq!(PeerError::from(removed), PeerError::Removed);
        let with_writes = Status::from(PeerError::RemovedWithWrites);
        assert!(is_removal_error(&with_writes), "it is a removal too");
        assert_eq!(PeerError::from(with_writes), PeerError::RemovedWithWrites);
        let policy = Status::permission_denied("RBAC: access denied");
        assert!(!is_removal_error(&policy));
        let refused = PeerError::Refused("RBAC: access denied".into());
        assert_eq!(PeerError::from(policy), refused);
    }
}
