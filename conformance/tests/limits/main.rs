//! The server's use of CPU, memory, disk and descriptors stays bounded, whatever clients do.

mod cgroups;
mod descriptors;
mod http2;
mod instructions;
mod large_revision;
mod loads;
mod memory;
mod priority;
mod readers;
mod slow_follower;
mod soak;
mod space_cycle;
mod watch_reads;
mod watchers;
