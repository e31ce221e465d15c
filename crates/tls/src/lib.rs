//! TLS for clients, for metrics URLs, and between members.
//!
//! [`Tls`] is the entry point: it reads the flags and files, and provides an acceptor for each kind
//! of listener and a dialer for outgoing connections. rustls implements the protocol. This crate
//! adds two behaviours of etcd. First, changed certificate files apply to the next handshake
//! without a restart. Second, certificates are verified by the rules of Go's `crypto/x509`, which
//! differ in part from those of rustls.
//!
//! - Configuration: `settings` and `suites` read the flags; `self_signed` generates the certificate
//!   for `--auto-tls`.
//! - Files: `source`, `identity`, `bundle` and `revoked` parse them. `reloadable` reloads a changed
//!   file, `state` builds the rustls configuration from all of them, and `reloader` provides the
//!   current configuration.
//! - Verification: `verifiers` decides whether to accept a certificate, `x509` verifies its chain,
//!   `names` and `address` compare its names. `dns` looks up records, also for discovery.
//! - `connections` closes the open connections that a new revocation list names.
//! - Handshakes: `incoming` and `outgoing` perform them on the threads that `thread` provides.
//!   `movable` then moves the socket to the thread that uses it. `dial` opens TCP connections.
//!   `resolver` looks up the addresses of members in the background.
//! - Server names: `sni` makes rustls accept names that etcd accepts but rustls would reject.

mod address;
mod bundle;
mod connections;
mod dial;
pub mod dns;
mod expiry;
mod fetch;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests use it")]
pub mod fuzz;
mod groups;
mod identity;
mod incoming;
mod movable;
mod names;
mod outgoing;
mod reloadable;
mod reloader;
mod resolver;
mod revoked;
mod self_signed;
mod settings;
mod setup;
mod sni;
mod source;
mod state;
mod suites;
mod thread;
mod verifiers;
mod x509;

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests use it")]
pub mod testing;
#[cfg(test)]
mod tests;

pub use expiry::ExpiryGauges;
pub use fetch::fetch;
pub use incoming::TlsAcceptor;
pub use movable::{MovableSocket, Socket};
pub use outgoing::{ClientFiles, HandshakeError, TlsDialer, is_refusal};
pub use resolver::Resolver;
pub use setup::Tls;
