//! Everything that happens to a data directory before a member runs on it.
//!
//! - [`inventory`] says what the directory holds.
//! - [`start`] decides how a member starts, and [`bootstrap`] has the steps.
//! - [`takeover`] builds our store and log from the files of a stopped etcd member.
//! - [`snapshot`] reads and writes snapshots in etcd's file format.
//! - [`names`] converts etcd's names that are not UTF-8.
//!
//! A data directory is never left half-built: new data is built next to its final path, and one
//! rename installs it.

pub mod bootstrap;
pub mod inventory;
pub mod names;
pub mod snapshot;
pub mod start;
pub mod takeover;
