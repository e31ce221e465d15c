//! Everything that is special about format 1: backups without a timeline, such as those of etcd.
//!
//! Such files have neither a timeline nor log indexes, so they are ordered by the times in their
//! names, and never combined with newer files in one restore. `files` merges them into a timeline's
//! lists, `select` finds those of a restore, and `convert` turns them into [`crate::Change`]s.

mod convert;
mod files;
mod select;

pub use files::Files;
pub use select::RestoreSet;
