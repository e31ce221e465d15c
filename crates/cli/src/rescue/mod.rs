//! Finds the newest data in everything that is left of a cluster, for `check` and
//! `snapshot restore`. No source is ever changed.
//!
//! 1. `sources` reads the arguments: each `directory` of a member, each snapshot `file`, and the
//!    backups. A `stand_in` makes etcd's files, or a store without `CURRENT`, readable.
//! 2. Each readable state becomes a `candidate`. `combine` adds the states that need the logs of
//!    other directories.
//! 3. `plan` compares each candidate's `history`, and decides. It reads no file.
//! 4. `steps` words the plan for the operator, and `build` fills a new store.
//!
//! A candidate holds no open store, so the memory for stores doesn't grow with their number.

mod build;
mod candidate;
mod combine;
mod directory;
mod file;
mod history;
mod plan;
mod sources;
mod stand_in;
pub mod steps;

pub use build::{fill, import_origin};
pub use candidate::{Base, Candidate, Members, id_field};
pub use directory::Directory;
pub use file::members_in;
pub use plan::{Goal, Outcome, Plan};
pub use sources::{Arguments, Sources};
