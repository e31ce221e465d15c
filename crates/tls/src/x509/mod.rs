//! Verifies chains as Go's `crypto/x509` does, because etcd accepts a certificate if Go does.
//! `x509-parser` decodes the bytes. The modules here say what the decoded values mean to Go.
//!
//! - `lists`, `name`, `uri`, `domain`, `mailbox`: single values.
//! - `names`, `policies`, `extensions`, `key`, `certificate`: the parts of a certificate, and the
//!   certificate itself.
//! - `constraints` and `chain`: verification.
//!
//! The module `verifiers` calls [`Certificate::read`] for each certificate, then [`verify`] for the
//! chain. This module reads no files.

mod certificate;
mod chain;
mod constraints;
mod domain;
mod extensions;
mod key;
mod lists;
mod mailbox;
mod name;
mod names;
mod policies;
mod uri;

#[cfg(test)]
mod tests;

pub use certificate::Certificate;
pub use chain::{VerifyError, VerifyOptions, verify};
pub use extensions::Purpose;
pub use name::encoded_name;
pub use names::address_of;
