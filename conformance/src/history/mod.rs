//! Records watch events, so that checks can compare what different watchers received.
//!
//! * [`event`]: accessors for a single event;
//! * [`changes`]: all changes by revision. A watcher that receives a revision again must get the
//!   same changes;
//! * [`progress`]: the revision up to which every event has reached at least one watcher.

pub mod changes;
pub mod event;
pub mod progress;
