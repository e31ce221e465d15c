//! Black-box tests: servers run as separate processes, and the tests use them over gRPC, HTTP and
//! command lines. This crate links neither Sternpost's server nor etcd, only the protobuf
//! definitions.
//!
//! Most tests start one [`target::Target`] of each [`binaries::Kind`], send both the same requests
//! and compare the responses:
//!
//! ```text
//! let target = Target::fresh(Kind::Sternpost);   // or Kind::Etcd, the reference
//! let client = target.client().await;            // typed gRPC clients over one connection
//! let health = target.get("/health");            // plain HTTP
//! ```
//!
//! A test states its quick and its full size with [`size`], and its [`seeds`] or [`rounds`].
//!
//! Servers and clients:
//!
//! * [`target`]: a single server under test (Sternpost, the reference etcd or a given endpoint);
//! * [`cluster`]: several members of either implementation;
//! * [`plan`]: the settings that both are started with;
//! * [`client`] and [`http`]: gRPC and HTTP clients;
//! * [`command`]: command line tools;
//! * [`http2`]: a raw HTTP/2 client that can violate the protocol;
//! * [`collector`]: a receiver of OpenTelemetry spans;
//! * [`tls`]: certificates for tests, and connections that use them;
//! * [`chart`]: the pods of the Helm chart as local processes;
//! * [`compose`]: the members of `docker-compose.yml` as local processes.
//!
//! Comparison with etcd:
//!
//! * [`differential`]: the same random operations against both servers;
//! * [`etcdctl`]: runs the unmodified etcdctl against both servers and compares its output;
//! * [`gateway`]: JSON over HTTP and WebSockets against both servers;
//! * [`methods`]: every RPC by name, called over gRPC, compressed gRPC and JSON;
//! * [`auth`]: users with roles, and a request for each method;
//! * [`starts`]: whether a server starts with a given command line, environment or config file;
//! * [`metrics`]: names, types and labels of Prometheus metrics;
//! * [`snapshots`]: snapshots that one server writes and the other restores;
//! * [`kubernetes`]: the real API server, and the static pod that kubeadm writes;
//! * [`libraries`]: published client libraries in several languages.
//!
//! Faults and load:
//!
//! * [`ledger`]: load with a record of all acknowledged writes, checked after a crash;
//! * [`robustness`]: concurrent traffic during faults, checked for linearizability;
//! * [`replacement`]: the same traffic while Sternpost replaces etcd one member at a time;
//! * [`history`]: recorded watch events, which `ledger` and `robustness` check;
//! * [`environment`]: the operating conditions of the servers, chosen at random from the run's
//!   seed;
//! * [`network`]: hosts in network namespaces whose links can be cut, slow or lossy;
//! * [`volume`]: file systems that are full, slow or lose unsynced writes;
//! * [`disk`]: failed system calls, and damaged copies of a data directory;
//! * [`failpoints`]: steps in a server where it can be made to crash, stall or fail;
//! * [`preload`]: libraries for `LD_PRELOAD` that replace calls of the C library;
//! * [`usage`]: CPU, memory and disk usage of a process;
//! * [`work`]: workloads that tests and the benchmark share.

pub mod auth;
pub mod backup_tool;
pub mod chart;
pub mod client;
pub mod cluster;
pub mod collector;
pub mod command;
pub mod compose;
pub mod differential;
pub mod disk;
pub mod environment;
pub mod etcdctl;
pub mod failpoints;
pub mod faulty_store;
pub mod gateway;
pub mod history;
pub mod http2;
pub mod kubernetes;
pub mod ledger;
pub mod libraries;
pub mod methods;
pub mod metrics;
pub mod object_store;
pub mod ordered_watch;
pub mod plan;
pub mod replacement;
pub mod robustness;
pub mod snapshots;
pub mod starts;
pub mod target;
pub mod wire;
pub mod work;

pub use sternpost_harness::{
    binaries, cgroup, http, modes, network, port, preload, process, tls, usage, volume, wait,
};
pub use sternpost_size::{Seeds, repeat, repeat_with, rounds, seed, seeds, size, skip};
