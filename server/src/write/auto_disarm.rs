//! Clears the NOSPACE alarm automatically when the store is well below its quota again.
//! `--sternpost-disarm-nospace` enables this.
//!
//! Operators who compact and defragment on a schedule then don't have to disarm the alarm too.

use super::quota::Quota;
use crate::actor::Actor;
use std::time::Duration;
use sternpost_proto::{
    etcdserverpb::AlarmType,
    internal::{AlarmChange, command::Verb},
};
use sternpost_storage::MemberId;
use tokio::time::MissedTickBehavior;

/// How often the size is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The fraction of the quota that must be free: a tenth. With less free space, the next writes
/// would raise the alarm again.
const FREE_DIVISOR: u64 = 10;

/// Whether a store of this size is far enough below its limit.
fn has_free_quota(db_bytes: u64, limit: Option<u64>) -> bool {
    limit.is_none_or(|limit| db_bytes <= limit - limit / FREE_DIVISOR)
}

impl Quota {
    /// Checks the size until the server stops.
    pub async fn disarm_when_free(&self) {
        let member = &self.proposer.member;
        if !member.config.sternpost_disarm_nospace {
            return;
        }
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for member_id in self.clearable_alarms() {
                tracing::info!(
                    member = format!("{member_id:x}"),
                    db_bytes = member.node.reads().db_bytes(),
                    "database is below its quota again; clearing alarm NOSPACE"
                );
                let change = AlarmChange {
                    clear: true,
                    member_id,
                    alarm: AlarmType::Nospace.into(),
                };
                let cleared = self.proposer.propose(&Actor::System, Verb::Alarm(change));
                if let Err(error) = cleared.await {
                    tracing::warn!(error = error.text(), "alarm NOSPACE could not be cleared");
                }
            }
        }
    }

    /// Returns the members whose alarms can be cleared. This member is included if its store is far
    /// enough below the limit. On the leader, removed members are included too, because they can't
    /// clear their own alarms.
    fn clearable_alarms(&self) -> Vec<u64> {
        let member = &self.proposer.member;
        let view = member.node.reads().view();
        let own = member.identity.member_id;
        let leads = member.leadership.leading_term().is_some();
        let alarms = view.alarms().iter();
        let full = alarms.filter(|alarm| alarm.alarm() == AlarmType::Nospace);
        let is_clearable = |id: &u64| {
            if *id == own {
                has_free_quota(member.node.reads().sizes().db_bytes, self.limit())
            } else {
                leads && view.is_removed_member(MemberId(*id))
            }
        };
        full.map(|alarm| alarm.member_id)
            .filter(is_clearable)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::{TestServer, config};
    use std::sync::Arc;
    use sternpost_config::Config;

    /// The members whose alarms the member under test would clear.
    async fn clearable(quota_backend_bytes: i64) -> Vec<u64> {
        let config = Config {
            quota_backend_bytes,
            ..config()
        };
        let server = TestServer::on(Arc::new(tempfile::tempdir().unwrap()), config).await;
        let own = server.member.identity.member_id;
        let quota = &server.services.writes.quota;
        for member_id in [own, own + 1] {
            let raised = AlarmChange {
                clear: false,
                member_id,
                alarm: AlarmType::Nospace.into(),
            };
            let raised = quota.proposer.propose(&Actor::System, Verb::Alarm(raised));
            raised.await.unwrap();
        }
        let clearable = quota.clearable_alarms();
        server.stop().await;
        clearable.into_iter().map(|id| id - own).collect()
    }

    #[tokio::test]
    async fn member_clears_only_its_own_alarm_and_only_with_free_space() {
        // This member is the leader and has free space. It leaves the second member's alarm alone,
        // because it doesn't know the size of that member's store.
        assert_eq!(clearable(1 << 30).await, [0]);
        assert!(clearable(1).await.is_empty());
    }

    #[test]
    fn a_tenth_must_be_free() {
        assert!(has_free_quota(900, Some(1000)) && !has_free_quota(901, Some(1000)));
        assert!(has_free_quota(u64::MAX, None));
    }
}
