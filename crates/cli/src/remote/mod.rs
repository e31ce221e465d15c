//! The client of `usage`, `doctor`, `top` and `limit`, for Sternpost and for etcd.
//!
//! An [`Endpoint`] never fails over, because these commands describe particular members. Its errors
//! name the cause, such as a peer port or a missing certificate.

mod cause;
mod cluster;
mod dial;
mod endpoint;
mod flags;
mod methods;

pub use cause::RemoteError;
pub use cluster::RemoteCluster;
pub use endpoint::Endpoint;
pub use flags::ClusterFlags;
