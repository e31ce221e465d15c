//! Sends concurrent traffic to a cluster during faults, records every response, and checks
//! afterwards that the responses are consistent. `tests/robustness.rs` calls [`run::run`] once for
//! each seed.
//!
//! A worker might record these two operations, with times in milliseconds:
//!
//! ```text
//! 10..12  put k1=a    revision 5
//! 13..15  read k1     revision 5, no keys
//! ```
//!
//! The read began after the put was acknowledged, but doesn't return its value. So the history is
//! not linearizable, and the run fails.
//!
//! * [`run`]: starts a cluster, generates traffic, injects faults, waits for recovery and checks
//!   the record;
//! * [`traffic`], [`watching`] and [`compactor`]: the clients, which read, write, watch and
//!   compact; [`clients`] starts and stops them, and [`verdict`] runs all checks;
//! * [`operation`] and [`watch`]: the requests and responses that are recorded;
//! * [`record`]: the record that all clients write to;
//! * [`ending`]: final requests to every member after the traffic, when the correct responses are
//!   known;
//! * [`fault`]: the kinds of faults; [`inject`] injects them, and calls [`stuck`] for faults of the
//!   leader's disk;
//! * [`change_log`]: all changes by revision, merged from the events that the watchers received;
//! * [`linearizable`]: checks the recorded operations with Porcupine;
//! * [`checks`]: one file for each guarantee about watches, reads, compactions and durability.

pub mod change_log;
pub mod checks;
pub mod clients;
pub mod compactor;
pub mod ending;
pub mod fault;
pub mod inject;
pub mod linearizable;
pub mod operation;
pub mod record;
mod requests;
pub mod run;
pub mod stuck;
pub mod traffic;
pub mod verdict;
pub mod watch;
pub mod watching;
