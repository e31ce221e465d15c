//! Snapshots in etcd's file format: a bbolt file with etcd's buckets, followed by its SHA-256.
//!
//! [`Export`] creates a snapshot of a view, piece by piece. [`import()`] reads a snapshot
//! file, or the database of an etcd member, into a store that is not served yet. [`convert()`]
//! copies a snapshot for an older etcd.

mod compression;
mod convert;
mod export;
mod file;
mod frames;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests use it")]
pub mod fuzz;
mod hash;
mod import;
mod keyless;
mod origin;
mod packing;
mod row;
mod schema;
mod status;

pub use compression::NoSpace;
pub use convert::convert;
pub use export::{Export, Piece};
pub use file::File;
pub use hash::{HashKv, hash_kv};
pub use import::{
    Compactions, alarms, has_limits, import, import_auth, import_auth_rows, import_limits,
    import_without_alarms, leases,
};
pub use keyless::Keyless;
pub use origin::{Origin, origin};
pub(crate) use packing::may_be_snapshot;
pub use status::status;
