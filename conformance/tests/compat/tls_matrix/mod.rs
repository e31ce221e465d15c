//! Tests TLS as operators use it, and compares the results with etcd's. The tests cover the
//! acceptance of clients and members, certificate rotation under load, stalled handshakes, and
//! kubeadm's static pod.

mod chains;
mod check_config;
mod clients;
mod files;
mod kubeadm;
mod members;
mod openssl;
mod rotation;
mod secrets;
mod slow;
