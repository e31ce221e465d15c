//! The process's interface to the operating system: logging, messages to the service manager,
//! thread scheduling, limits of descriptors and memory, progress reports, temporary directories,
//! and text for terminals.
//!
//! The server and all offline commands use this crate. It holds no member state.

pub mod batching;
#[cfg(all(target_arch = "x86_64", target_feature = "sse4.2"))]
mod cpu;
pub mod descriptors;
pub mod logging;
pub mod memory;
pub mod progress;
pub mod scratch;
mod seccomp;
pub mod sockets;
pub mod text;
