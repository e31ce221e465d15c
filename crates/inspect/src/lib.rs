//! Shows operators what is inside a member. The server's `Inspect` service calls this crate.
//!
//! - [`UsageScan`] measures the space that each prefix uses. [`Usage`] repeats the census in the
//!   background, and counts the traffic by prefix and by client.
//! - [`traffic`] observes the calls for `sternpost top`, and [`rules`] checks those of
//!   `sternpost limit`.
//! - [`doctor`] turns a member's state into findings and a summary.
//! - [`browse`], [`search`] and [`history`] read keys for the [`console`].
//!
//! Memory use is bounded, regardless of the number of keys and clients. Keys are arbitrary user
//! input: [`escape`](sternpost_process::text::escape) them before displaying them.

mod browse;
mod caller;
mod census;
mod clients;
pub mod console;
pub mod doctor;
mod frequent;
mod gauges;
mod prefix;
pub mod rules;
mod tally;
pub mod traffic;
mod usage;

pub use browse::{browse, history, search};
pub use caller::{Caller, ClientName};
pub use census::UsageScan;
pub use clients::{ClientMeter, merge_clients};
pub use prefix::{group, is_within, overlaps, parent, range_of};
pub use tally::KeyTally;
pub use usage::Usage;

/// The wall clock, in milliseconds since 1970.
pub fn unix_millis() -> u64 {
    std::time::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_millis() as u64)
}
