//! Workloads that tests and the benchmark share.
//!
//! * [`churn`]: a light load that never repeats anything;
//! * [`content`]: keys and values;
//! * [`fill`]: many writes to a cluster;
//! * [`greedy`]: clients that request large amounts of data;
//! * [`raw`]: gRPC calls whose responses are not decoded;
//! * [`watches`]: thousands of watches.

pub mod churn;
pub mod content;
pub mod fill;
pub mod greedy;
pub mod raw;
pub mod watches;
