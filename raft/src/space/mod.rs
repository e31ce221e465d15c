//! Owns the free space of the store's volume (ADR 0036).
//!
//! - `budget`: all arithmetic on one measurement.
//! - `volume`: measures on the housekeeper's thread, and sizes the reserve and the log.
//! - `gate`: tells all other threads whether a write, an entry or a snapshot fits.

mod budget;
mod gate;
mod volume;

pub use budget::Growth;
pub use gate::{Admitted, EXHAUSTED, NoRoom, Space};
pub(crate) use volume::{Reclaiming, Volume};
