//! This member's calls to etcd members.

mod channel;
mod duties;
mod export;
mod join;
mod pace;
mod replicate;

pub(crate) use channel::EtcdChannel;
pub use duties::EtcdMember;
pub use join::{ask_for_members, wait_until_added};
pub(crate) use pace::pace;
