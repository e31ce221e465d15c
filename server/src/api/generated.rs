//! tonic's traits and servers for the client services, which `build.rs` generates.
#![allow(clippy::all, clippy::too_many_lines)]

include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
include!(concat!(env!("OUT_DIR"), "/sternpostpb.rs"));
include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
