//! Mixed mode: lets this member take part in a cluster whose other members may run etcd 3.5 to 3.7
//! (docs/internals/mixed.md).
//!
//! openraft runs as always, and the log has Sternpost's commands. This crate translates at the
//! edge. Sternpost members keep using gRPC with each other.
//!
//! - `codec`: frames, log entries and membership changes in etcd's encoding.
//! - `link`: the connections to one member, and which server it runs.
//! - `outbound`: this member's calls to etcd. [`Network`] passes openraft's calls there or to gRPC.
//! - `inbound`: etcd's messages and HTTP requests, which go to the raft node or to a [`Host`].
//! - `facts` and `comparison`: whether this member's state still matches that of the etcd members.
//! - `mode`: when mixed mode begins and may end. [`Mixed`] runs the tasks.
//!
//! Each module imports only from those before it in this list. A member runs none of this unless
//! its data came from etcd, and none once mixed mode has ended.

mod codec;
mod comparison;
mod facts;
mod inbound;
mod link;
mod metrics;
mod mode;
mod network;
mod outbound;
mod running;

#[cfg(feature = "testing")]
pub use codec::fuzz::fuzz_etcd_messages;
pub use comparison::{Agreement, Comparison};
pub use inbound::{Host, PromoteError};
pub use metrics::Metrics;
pub use network::Network;
pub use outbound::{EtcdMember, ask_for_members, wait_until_added};
pub use running::Mixed;
