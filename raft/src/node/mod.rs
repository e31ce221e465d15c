//! [`RaftNode`], the interface of this crate: opens a member, serves the server's calls, and shuts
//! the member down.
//!
//! - `handle`: the methods for callers; `etcd_peers` adds those for a cluster with etcd members.
//!   `options`: the settings of a node.
//! - `open`: opens a node. `data` opens the store and checks that the log continues it; `force`
//!   makes this member the only member of its cluster.
//! - `inspect`: checks all data of a stopped member. `scrubber`: scrubs the data of a running one.
//! - `log_builder`: creates the log of a member that starts from a snapshot or from etcd's data.
//!   `initial_cluster`: the initial membership of a restored cluster. `reader`: reads the log of a
//!   member before it is opened.
//! - `assembly`: connects the parts. `settings`: openraft's configuration. `threads`: starts and
//!   stops the threads.

mod assembly;
mod data;
mod etcd_peers;
mod force;
mod handle;
mod initial_cluster;
mod inspect;
mod intact_log;
mod log_builder;
mod open;
mod options;
mod reader;
mod scrubber;
mod settings;
mod threads;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::{
    assembly::{Assembly, Callers, assemble},
    data::given_state,
    force::plan as plan_force,
    threads::finish,
};
pub use self::{
    force::purge_log,
    handle::{NodeStatus, Prepared, RaftNode},
    initial_cluster::InitialCluster,
    inspect::{Fingerprint, Inspected, NewestState, inspect},
    intact_log::{IntactLog, Kinship, Route},
    log_builder::LogBuilder,
    options::NodeOptions,
    reader::LogReader,
    scrubber::Scrubber,
};
