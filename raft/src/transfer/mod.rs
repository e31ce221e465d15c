//! Sends a snapshot of the whole state to another member, and receives one.
//!
//! The sender (`send`, `upload`) makes a checkpoint of its store, which consists of hard links to
//! the store's files, and streams those files. The receiver (`receive`, `incoming`) keeps the files
//! even if the connection breaks. Once it has verified all of them, it passes the snapshot to
//! openraft, which decides whether the snapshot is still needed. Then the apply thread installs the
//! snapshot (`apply/install`). The `report` module reports the start and end of each transfer to
//! the node's `Observer`, for metrics.

#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
mod incoming;
mod receive;
mod report;
mod send;
mod upload;

pub(crate) use self::{
    receive::Receiver,
    report::SnapshotTransfer,
    send::{SendError, export, send},
};
