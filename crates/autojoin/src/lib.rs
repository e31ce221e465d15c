//! Automatic membership (`--sternpost-join`): processes with the same command line form a cluster,
//! scale it, and replace members that have lost their data.
//!
//! Every process repeatedly polls all others for their status (`surveyor`, `service`). They
//! exchange nothing else. The main parts are:
//!
//! - A process without data is a [`Candidate`] with a new random ID. It waits until that ID is in
//!   the member list, or until all others elect it to bootstrap the cluster (`election`).
//! - A member runs a [`Supervisor`]. On the leader, it compares the responses with the member list
//!   and the intended size (`size`), and makes the change that `sternpost_raft::roster` selects.
//! - [`PeerRoutes`] let members reach each other at new addresses before there is a leader.
//! - `standing` decides whether a member may vote and act for the cluster, which [`Readiness`]
//!   reports. Its `assessor` looks for older data (`sole_voter`), a copy of another member's data
//!   (`original`) and a second cluster (`conflict`).
//! - With authentication, `admission` needs a proof of one of the cluster's `secrets`.
//! - Pods of other releases are ignored (`scope`).
//! - A rolling restart can turn on peer TLS (`tls_rollout`).
//! - [`Recovery`] lets an operator recover from a lost quorum, with the data of a member or of the
//!   backups (`recovery_source`).
//!
//! A process without data never takes the ID of an earlier member, because that member may have
//! cast a vote that the new process knows nothing about.

mod admission;
mod assessor;
mod candidate;
mod conflict;
mod defaults;
mod election;
mod original;
mod readiness;
mod recovery;
mod recovery_source;
mod routes;
mod scope;
mod secrets;
mod service;
mod size;
mod sole_voter;
mod standing;
mod steps;
mod supervisor;
mod survey;
mod surveyor;
mod tls_rollout;

pub use candidate::Candidate;
pub use defaults::complete;
pub use readiness::Readiness;
pub use recovery::{Recovery, RecoveryOptions};
pub use recovery_source::Preference;
pub use routes::PeerRoutes;
pub use service::{Archive, JoinService, Restart};
pub use steps::StepLog;
pub use supervisor::Supervisor;
pub use tls_rollout::Plaintext;
