//! The process's interface to the operating system: logging, messages to the service manager,
//! thread scheduling, file descriptor limits, and progress reports.
//!
//! The server and all offline commands use this crate. It holds no member state.

pub mod batching;
pub mod descriptors;
pub mod logging;
pub mod priority;
pub mod progress;
