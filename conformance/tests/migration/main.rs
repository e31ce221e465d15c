//! Data moves between etcd and Sternpost, and between versions of Sternpost, without loss.

mod database_file;
mod features;
mod manual;
mod migrate;
mod mixed;
mod releases;
mod rolling_upgrade;
mod snapshots;
mod switchover;
mod takeover;
mod users_taken_over;
mod voters_taken_over;
