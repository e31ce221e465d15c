//! The read side of the store. Each view is a consistent state with its revision.

mod budget;
mod changes;
mod cursor;
mod deletion;
mod digests;
mod handle;
mod hash;
mod history;
mod range_size;
mod scrub;
mod view;
mod wire;

pub use budget::{BoundedView, ReadBudget};
pub use cursor::RangeCursor;
pub(crate) use deletion::COPIES as DELETION_COPIES;
pub use deletion::key_deletion_bytes;
pub use digests::StateDigest;
pub(crate) use handle::PublishedState;
pub use handle::{ReadHandle, Sizes};
pub use hash::{HashKv, HashTask};
pub use history::HistoryRows;
pub use scrub::RowScrubber;
pub use view::ReadView;
pub use wire::{EncodedResponse, Grow, Growth};
