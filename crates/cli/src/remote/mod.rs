//! The client of the commands that call a running cluster, for Sternpost and for etcd.
//!
//! An [`Endpoint`] never fails over, because these commands describe particular members. Its errors
//! name the cause, such as a peer port or a missing certificate.

mod cause;
mod cluster;
mod dial;
mod endpoint;
mod feed;
mod flags;
mod keys;
mod methods;

pub use cause::RemoteError;
pub use cluster::RemoteCluster;
pub use endpoint::Endpoint;
pub use feed::Feed;
pub use flags::ClusterFlags;
pub use keys::KeyError;
