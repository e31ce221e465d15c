//! Watches: matching events to watchers, delivery, and progress notifications.
//!
//! For example, ten clients watch `/registry/pods/`, and a pod changes. The node's feed of applied
//! changes carries the change to each RPC thread's [`hub`], the task that serves that thread's
//! watch streams. [`delivery`] looks up the key in the [`registry`] and finds one group with the
//! watchers of that range. [`encode`] converts the event to bytes once, and each stream's
//! [`session`] queues a [`response`] that refers to these bytes. A [`stream`] is the asynchronous side of a
//! session, and `api/watch.rs` connects it to gRPC.
//!
//! Every watcher receives every event of its keys, beginning at its start revision. The events
//! arrive in order and exactly once, and all events of a revision arrive together. A watcher is
//! behind if it starts in the past or if its stream's queue fills up. It is then served from the
//! history, one [`turn`] at a time, until it has caught up. A revision that is too [`large`] for a
//! turn is read in parts. Neither the apply thread nor a hub ever waits for a client.

mod backlog;
pub mod delivery;
mod encode;
pub mod hub;
mod intervals;
mod large;
mod limits;
mod memory;
pub mod permission;
mod previous;
mod queue;
mod read_thread;
pub mod registry;
pub mod response;
pub mod session;
pub mod stream;
mod timing;
mod turn;

#[cfg(test)]
mod tests;
