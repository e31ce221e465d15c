//! Data moves between etcd and Sternpost without loss.

mod migrate;
mod snapshots;
mod switchover;
mod takeover;
mod users_taken_over;
