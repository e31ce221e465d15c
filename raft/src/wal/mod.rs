//! The raft log on disk: segment files with records, and one writer.
//!
//! Callers encode records into a shared buffer and return without waiting. The writer thread takes
//! the whole buffer, writes it with one call, and makes it durable with one fdatasync. Records,
//! including votes, reach the disk in call order. An entry can be read as soon as it is appended,
//! durable or not: the newest entries come from memory, and older ones from the files.
//!
//! For example, three appends arrive while the writer syncs an earlier batch:
//!
//! 1. Each call adds its records to the buffer and returns. The entries can be read and sent to
//!    followers.
//! 2. When the sync has ended, the writer writes a mark (a record that says how far the log is
//!    durable) and the records of all three appends.
//! 3. After one fdatasync, openraft is notified that the entries are durable.
//!
//! The modules:
//!
//! - `files`: abstracts the file operations, so that tests can inject data loss and errors.
//! - `record`, `segment`: the file format. `marks`: the log's first and last positions, and how
//!   each record changes them.
//! - `index`: the position of each entry in the files. `tail`: the callers' view of the log.
//! - `contents`: inspects the directory before the log is opened. `recover`: reads the log at
//!   startup. `salvage`: finds the intact entries of a log that may be damaged.
//! - `log`: the operations for callers. `writer`: the thread. `batch`, `shared`, `durable`: the
//!   state that callers and the writer share. `disk_space`: prepares the next segment and handles a
//!   full disk. `limit`: the size of the log. `append_window`: limits the size of appends.
//! - `scrubber`: checks the files for corruption while the log is in use.
//! - `store`: implements openraft's storage traits. `term_starts`: the IDs of the newest terms.
//!
//! A full disk does not stop the log. The next segment is always prepared in advance. If it can't
//! be created, the records wait in memory (bounded by admission control), and the writer retries
//! every second. A purge also unblocks the log, because the log can reuse a purged segment without
//! needing new disk space. A failed write or fdatasync stops the log at once and permanently.

mod append_window;
mod batch;
mod contents;
mod disk_space;
mod durable;
pub mod files;
mod index;
mod limit;
mod log;
mod marks;
pub(crate) mod record;
pub(crate) mod recover;
pub(crate) mod salvage;
mod scrubber;
pub(crate) mod segment;
mod shared;
mod store;
mod tail;
mod term_starts;
mod throttle;
mod writer;

pub(crate) use self::{
    append_window::{APPEND_BYTES_MAX, AppendWindow, has_space_for},
    scrubber::LogScrubber,
};
pub use self::{
    contents::{Contents, move_log, remove_log},
    durable::{Durable, LogStopped},
    marks::Marks,
    store::{LogStore, Recovered, SEGMENT_BYTES, WalOptions},
};
