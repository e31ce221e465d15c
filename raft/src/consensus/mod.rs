//! The raft thread, which runs openraft and the tasks around it.
//!
//! - `thread` runs openraft and starts the `tasks`. `context`: the handles that all threads and
//!   callers share. `cluster_bootstrap`: bootstraps a new cluster.
//! - `batcher`: passes proposals to openraft. `forwarder`, `session`: send them to the leader if it
//!   is another member.
//! - `startup_check`: at startup, asks the other members whether this member's data is a stale
//!   copy. `minority`: stops a member whose voters have another history.
//! - `election_timer`: starts elections. `succession` starts one early if the leader's process is
//!   gone, and `poll` decides who campaigns then. `standing`: keeps the connections to the other members.
//! - `read_rounds`: read indexes for linearizable reads.
//! - `changer`: membership changes. `joint`: ends joint configurations.
//! - `leadership_tracker`: publishes the leadership from openraft's metrics. `leading`: the
//!   followers' progress, and their order as successors. `handover`: transfers leadership.
//! - `abdication`: decides when a leader gives up its leadership. `preference`: when a member with
//!   a higher priority is due to lead.

mod abdication;
mod batcher;
mod changer;
mod cluster_bootstrap;
mod context;
mod election_timer;
mod forwarder;
mod handover;
mod joint;
mod leadership_tracker;
mod leading;
mod minority;
mod poll;
mod preference;
mod read_rounds;
pub mod roster;
mod session;
mod standing;
mod startup_check;
mod succession;
mod tasks;
pub(crate) mod term;
mod thread;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::thread::run;
pub use self::{
    changer::MembershipChange,
    leading::{MemberProgress, Progress},
};
pub(crate) use self::{
    changer::{CHANGES_MAX, ChangeRequest, next_as_etcd},
    context::Context,
    leading::LeaderOps,
    tasks::Inboxes,
    thread::{Engine, Opened, RaftThread, Setup},
};
