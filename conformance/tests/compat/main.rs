//! Sternpost answers like etcd: over gRPC, JSON and TLS, to etcd's tools, and with etcd's flags.

mod advisories;
mod auth_table;
mod cluster;
mod cluster_metrics;
mod differential;
mod discovery;
mod downgrade;
mod etcdctl;
mod etcdctl_cluster;
mod etcdutl;
mod gateway;
mod go_client;
mod hash;
mod http;
mod logins;
mod nospace;
mod older_etcd;
mod peer_sockets;
mod pprof;
mod protocol;
mod revocation;
mod starts;
mod tls_matrix;
mod traces;
