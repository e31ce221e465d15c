//! What this member knows about the leader and the followers.
//!
//! - `leader_contact`: when the leader last sent a message. `suspicion`: whether its process is gone.
//! - `lag`: how far a member may lag before it gets a snapshot.
//! - For leadership transfers: `candidacy` is this member's status, `reports` has that of the
//!   followers, and `reach` tells which members this one can call.

pub(super) mod candidacy;
pub(super) mod lag;
pub(super) mod leader_contact;
pub(super) mod reach;
pub(super) mod reports;
pub(super) mod suspicion;
