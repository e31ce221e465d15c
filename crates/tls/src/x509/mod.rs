//! Parses certificates and verifies chains exactly as Go's `crypto/x509` does, because etcd accepts
//! a certificate if and only if Go does.
//!
//! - `der`, `time`, `name`, `uri`, `domain`, `mailbox`: single values.
//! - `names`, `policies`, `extensions`, `key`, `certificate`: the parts of a certificate, and the
//!   certificate itself.
//! - `constraints` and `chain`: verification.
//!
//! The module `rules` calls [`Certificate::read`] for each certificate, then [`verify`] for the
//! chain. This module reads no files and copies no certificates: all parts borrow from the encoded
//! bytes.

mod certificate;
mod chain;
mod constraints;
mod der;
mod domain;
mod extensions;
mod key;
mod mailbox;
mod name;
mod names;
mod policies;
mod time;
mod uri;

#[cfg(test)]
mod tests;

pub use certificate::Certificate;
pub use chain::{VerifyError, VerifyOptions, verify};
pub use extensions::Purpose;
pub use names::address_of;
