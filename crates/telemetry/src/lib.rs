//! Distributed tracing and CPU profiles.
