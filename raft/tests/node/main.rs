//! Tests real nodes: alone, with a scripted peer, and as a cluster over gRPC.
#![allow(clippy::unwrap_used)]

mod acknowledged;
mod cluster;
mod etcd_terms;
mod fake_peer;
mod follower_reads;
mod guard;
mod harness;
mod holds;
mod leaders;
mod membership;
#[path = "../nodes/mod.rs"]
mod nodes;
mod single;
mod slow_peers;
