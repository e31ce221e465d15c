//! The etcd v3 API, and Sternpost's own messages for log entries, peers and stored records.
//!
//! The code is generated from `proto/etcd` (names, numbers and types of etcd
//! 3.7.5) and from `proto/internal` (our own messages).
//!
//! Keys and values are `bytes::Bytes`: a decoded field is a slice of the buffer
//! that it was decoded from, and keeps the whole buffer in memory. Copy a field
//! before keeping it for a long time.
#![allow(missing_docs, clippy::all, clippy::too_many_lines, clippy::unwrap_used)]

mod secrets;

/// Keys, values and events.
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}

/// Users, roles and permissions.
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
}

/// The services of etcd and their messages.
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

/// The lock service.
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// The election service.
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

/// The client-facing service that is specific to Sternpost.
pub mod sternpostpb {
    include!(concat!(env!("OUT_DIR"), "/sternpostpb.rs"));
}

/// The contents of etcd's raft log and snapshot files, and its messages between members.
pub mod etcdlog {
    include!(concat!(env!("OUT_DIR"), "/etcdlog.rs"));
}

mod decode;
mod member;
mod nested;
mod routes;

pub use decode::{
    TXN_DEPTH_MAX, decode_command, decode_txn, decoded_command_bytes, decoded_txn_bytes,
    delimited_fields, is_too_deep,
};
pub use nested::{encode_answer, encode_command, every_operation};
pub use routes::ROUTES;

mod sternpost {
    pub mod internal {
        include!(concat!(env!("OUT_DIR"), "/sternpost.internal.rs"));
    }
}

/// Our own messages: log entries, peer RPCs, records of the state machine.
pub use sternpost::internal;

/// The descriptors of all files above, as an encoded `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
