//! The metadata of each call on the peer port: caller, callee, versions and history.

pub(in crate::peer) use crate::guard::Caller;

use crate::guard::Founding;
use prost::Message as _;
use sternpost_proto::internal::History;
use tonic::{
    Status,
    metadata::{Ascii, MetadataMap, MetadataValue},
};

const CLUSTER_ID: &str = "sternpost-cluster-id";
const FROM: &str = "sternpost-from";
const TO: &str = "sternpost-to";
const PROTOCOL: &str = "sternpost-protocol";
const LEVEL: &str = "sternpost-feature-level";
const ORIGIN: &str = "sternpost-origin";
const FORCED: &str = "sternpost-forced";
const LOG_END: &str = "sternpost-log-end";
const HISTORY: &str = "sternpost-history-bin";

impl Caller {
    /// Writes the fields into gRPC metadata.
    pub fn write(&self, metadata: &mut MetadataMap) {
        let text = |value: String| {
            MetadataValue::<Ascii>::try_from(value).expect("digits are valid metadata")
        };
        metadata.insert(CLUSTER_ID, text(format!("{:x}", self.cluster_id)));
        metadata.insert(FROM, text(format!("{:x}", self.from)));
        metadata.insert(TO, text(format!("{:x}", self.to)));
        metadata.insert(PROTOCOL, text(self.protocol.to_string()));
        metadata.insert(LEVEL, text(self.feature_level.to_string()));
        match self.origin {
            Founding::Unknown => None,
            Founding::Pending { log_end } => metadata.insert(LOG_END, log_end.into()),
            Founding::Timeline { id, forced } => {
                metadata.insert(FORCED, forced.into());
                metadata.insert(ORIGIN, id.into())
            }
        };
    }

    /// Reads the fields from gRPC metadata.
    pub fn read(metadata: &MetadataMap) -> Result<Self, Status> {
        let field = |name: &'static str, radix| {
            let value = metadata.get(name).and_then(|value| value.to_str().ok());
            value
                .and_then(|value| u64::from_str_radix(value, radix).ok())
                .ok_or_else(|| {
                    Status::invalid_argument(format!("{name} is missing or not a number"))
                })
        };
        let small = |name| {
            u32::try_from(field(name, 10)?)
                .map_err(|_| Status::invalid_argument(format!("{name} is too large")))
        };
        let origin = match (
            metadata.contains_key(ORIGIN),
            metadata.contains_key(LOG_END),
        ) {
            (true, _) => Founding::Timeline {
                id: field(ORIGIN, 10)?,
                forced: field(FORCED, 10).unwrap_or(0),
            },
            (_, true) => Founding::Pending {
                log_end: field(LOG_END, 10)?,
            },
            _ => Founding::Unknown,
        };
        Ok(Self {
            cluster_id: field(CLUSTER_ID, 16)?,
            from: field(FROM, 16)?,
            to: field(TO, 16)?,
            protocol: small(PROTOCOL)?,
            feature_level: small(LEVEL)?,
            origin,
        })
    }
}

/// Adds the caller's history to a call.
pub(in crate::peer) fn write_history(history: &History, metadata: &mut MetadataMap) {
    metadata.insert_bin(HISTORY, MetadataValue::from_bytes(&history.encode_to_vec()));
}

/// The caller's history. Empty if the call carries none.
pub(in crate::peer) fn read_history(metadata: &MetadataMap) -> Result<History, Status> {
    let Some(value) = metadata.get_bin(HISTORY) else {
        return Ok(History::default());
    };
    let history = value
        .to_bytes()
        .ok()
        .and_then(|it| History::decode(it).ok());
    history.ok_or_else(|| Status::invalid_argument(format!("{HISTORY} is not a history")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_metadata_round_trips() {
        for origin in [
            Founding::Unknown,
            Founding::Pending { log_end: 2 },
            Founding::Timeline {
                id: u64::MAX,
                forced: 3,
            },
        ] {
            let caller = Caller {
                origin,
                ..Caller::new(u64::MAX, 0x8e9e_05c5, 7)
            };
            let mut metadata = MetadataMap::new();
            caller.write(&mut metadata);
            assert_eq!(Caller::read(&metadata).unwrap(), caller);
        }
    }

    #[test]
    fn missing_or_malformed_fields_are_refused() {
        let mut metadata = MetadataMap::new();
        assert!(Caller::read(&metadata).is_err());
        Caller::new(1, 2, 3).write(&mut metadata);
        metadata.insert(PROTOCOL, "99999999999".parse().unwrap());
        assert!(Caller::read(&metadata).is_err());
        metadata.insert(PROTOCOL, "1".parse().unwrap());
        metadata.insert(FROM, "-1".parse().unwrap());
        assert!(Caller::read(&metadata).is_err());
        assert_eq!(read_history(&metadata).unwrap(), History::default());
        metadata.insert_bin(HISTORY, MetadataValue::from_bytes(b"\xff"));
        assert!(read_history(&metadata).is_err());
    }
}
