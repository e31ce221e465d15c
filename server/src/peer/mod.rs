//! The services for other members, on the peer port: consensus, and `Duties`, which serves probes,
//! hash checks and the requests that members forward to the leader.

mod counted;
mod duties;
mod port;

pub use port::PeerServices;
