//! Infrastructure for the black-box tests: processes, networks, disks and certificates.
//!
//! Nothing here knows etcd's API. `sternpost-conformance` starts servers with these modules and
//! re-exports them.
//!
//! * [`binaries`]: where the programs under test are;
//! * [`process`]: starts a server, collects its log, and stops it when the test ends;
//! * [`port`]: reserves ports for servers;
//! * [`wait`]: polls for a condition instead of sleeping for a fixed time;
//! * [`http`]: a plain HTTP client;
//! * [`tls`]: certificates for tests, and connections that use them;
//! * [`network`]: hosts in network namespaces. A test can cut their links, or make them slow or
//!   lossy;
//! * [`volume`]: file systems that fill up, are slow, or lose unsynced writes;
//! * [`preload`]: libraries for `LD_PRELOAD` that replace calls of the C library;
//! * [`cgroup`]: limits on memory, CPU time and writes;
//! * [`modes`]: file permissions of members' data;
//! * [`usage`]: CPU, memory and disk usage of a process.

pub mod binaries;
pub mod cgroup;
pub mod http;
pub mod modes;
pub mod network;
pub mod port;
pub mod preload;
pub mod process;
pub mod tls;
pub mod usage;
pub mod volume;
pub mod wait;
