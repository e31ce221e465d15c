//! Everything that concerns the other members of the cluster. This includes connections, health
//! probes, membership changes, the cluster version and corruption checks.
//!
//! - `leader` forwards requests to the leader. `dial` opens connections to members.
//!   `announce` tells them this member's address. `callback` reaches those that can't be dialled,
//!   and `introduce` makes that work for a new member.
//! - `original` stops this process if it runs on a copy of a running member's data.
//! - `probe` checks periodically which members answer. `lag` times their delay.
//! - `consistency` compares the members' data, by HashKV and by their `digests`. `takeover_check`
//!   has it compare the data that came from etcd.
//! - `change` implements membership changes, and `promote` promotes learners automatically.
//! - `shedding` sends clients to the other members while this one can't serve them.
//! - `backup_duty` decides which member takes the cluster's backups.
//! - `publish` writes this member's name and client URLs to the member list. `version` sets the
//!   cluster version. `timeline` prepares the timelines that `publish` proposes.
//! - `handshakes` tells the doctor which members would refuse a new connection.
//! - `breaks` raises the revision and the term after a restore or a rollback.
//! - `feature_level` turns on new log commands once all members support them.
//! - `mixed` has the server's part while other members may run etcd.
//! - `follow` reacts to changes of the member list and of authentication.

mod announce;
mod backup_duty;
mod breaks;
mod callback;
mod change;
mod consistency;
mod dial;
mod digests;
mod feature_level;
mod follow;
mod handshakes;
mod introduce;
mod lag;
mod leader;
mod mixed;
mod original;
mod probe;
mod promote;
mod publish;
mod shedding;
mod takeover_check;
mod timeline;
mod version;

pub use backup_duty::BackupDuty;
pub use breaks::{Rollback, run as follow_rollbacks};
pub use callback::Callbacks;
pub use change::{Change, Membership};
pub use consistency::{ConsistencyChecker, run as compare};
pub use dial::{dial, dial_with_callbacks};
pub use digests::DigestMismatch;
pub use feature_level::run as raise_feature_level;
pub use follow::run as follow;
pub use introduce::run as introduce;
pub use leader::{CurrentLeader, LeaderLink};
pub use mixed::run as mixed;
pub use original::run as look_for_original;
pub use probe::{Prober, run as probe};
pub use promote::run as promote;
pub use publish::{diverge, run as publish};
pub use shedding::{own_fitness, run as shed};
pub use takeover_check::run as check_takeover;
pub use timeline::forced as forced_timeline;
