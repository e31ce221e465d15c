//! The *hold*: a time in which no other member can become the leader (ADR 0051).
//!
//! Each heartbeat names a time, such as 50 ms. A member that answers it casts no vote for that long.
//! While a quorum's promises last, the leader answers lease calls from memory. Any election needs the
//! vote of one of these members, so it ends after the hold. The one exception is a transfer, before
//! which the leader gives up its hold.
//!
//! `leader` collects the promises, and `follower` keeps them.

mod follower;
mod leader;

pub(crate) use self::{
    follower::{FollowerHold, Leader},
    leader::LeaderHold,
};
