//! Sends a snapshot of the whole state to another member, and receives one.
//!
//! The sender (`send`, `upload`) makes a checkpoint of its store, whose files are links
//! to the store's own, and streams the files. The receiver (`receive`, `incoming`) keeps
//! them even if the connection breaks, checks all of them, and passes the snapshot to
//! openraft, which decides whether it is still needed. Then the apply thread installs
//! it (`apply/install`). `report` reports transfers to the observer.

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
    send::{SendError, send},
};
