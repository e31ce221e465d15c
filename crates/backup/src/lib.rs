//! Backups of clusters in a directory or an object store.
//!
//! A backup is a snapshot in etcd's file format plus a `.json` metadata file (its description).
//! Increments contain the log entries between backups. Every file belongs to a timeline, a history
//! without branches, and is ordered in it by the raft log index. For example, a backup at index 50
//! and increments for the entries 41 to 60 and 61 to 75 restore every state from 50 to 75. An
//! increment has the state digest after each entry, so a restore checks that it continues exactly
//! the state that was restored so far.
//!
//! Each cluster has a directory named after its ID, so clusters may share a location. The metadata
//! file is written last, so a snapshot without a metadata file is an unfinished upload.
//!
//! * [`Location`]: a URL with the credentials from the environment;
//! * [`Name`]: the name of a backup, with its revision and time;
//! * [`Description`]: the metadata used to verify a backup;
//! * [`Repository`]: saves, lists, downloads and deletes backups;
//! * [`BackupPlan`]: the server's flags;
//! * [`Schedule`]: when backups are due;
//! * [`Keys`]: encryption with age;
//! * [`Heartbeat`]: shows that a cluster still runs, and for which keys it encrypts;
//! * [`increment`]: the format of increments;
//! * [`Catalog`] and [`Timeline`]: the files of a location, and the states that they restore;
//! * [`RestorePlan`]: the state that a [`RestoreGoal`] means, and each [`Change`] that leads to
//!   it, whatever the format of the files; [`Replay`] applies the changes;
//! * [`unused_revision`]: the revision at which a restored cluster continues.

mod aws_profile;
mod azure;
mod catalog;
mod changes;
mod checksums;
mod credentials;
mod description;
mod download;
mod encryption;
mod entries;
mod environment;
mod error;
mod forks;
mod goal;
mod google;
mod heartbeat;
pub mod increment;
mod left_out;
mod legacy;
pub mod lineage;
mod listing;
mod location;
mod mistake;
mod name;
mod partial;
mod plan;
mod recorded_upload;
mod replay;
mod repository;
mod retention;
mod revision;
mod route;
mod s3;
mod schedule;
mod secrets;
mod target;
mod timeline;
mod times;
mod upload;

pub use catalog::Catalog;
pub use description::{Description, Reason, TimelineEnd};
pub use encryption::{Identities, Keys, Recipients, is_encrypted};
pub use error::FetchError;
pub use goal::{RestoreGoal, RestorePoint, format_time};
pub use heartbeat::Heartbeat;
pub use left_out::LeftOut;
pub use location::Location;
pub use mistake::Mistake;
pub use name::{Backup, Name};
pub use plan::BackupPlan;
pub use replay::{Change, Context, Replay};
pub use repository::{Listing, Repository, Scope};
pub use retention::Retention;
pub use revision::unused_revision;
pub use route::{Base, Reached};
pub use s3::S3Options;
pub use schedule::Schedule;
pub use target::RestorePlan;
pub use timeline::{Full, Range, Timeline};
pub use times::Times;
pub use upload::{Upload, Uploaded};
