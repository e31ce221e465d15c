//! The services that other members call on the peer port: the consensus service and `Duties`.
//! `Duties` serves probes, hash checks and the requests that members forward to the leader.

mod counted;
mod duties;
mod etcd_host;
mod port;
mod receipts;

pub use etcd_host::EtcdHost;
pub use port::PeerServices;
