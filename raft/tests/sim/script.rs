//! The steps that scenarios are written in. All invariants are checked while they run.

use crate::{invariants::Checked, world::World};
use sternpost_raft::RaftNode;

/// One second, in the unit of the world's clock.
pub const SECOND: u64 = 1_000_000;

impl World {
    /// The member that leads the latest term, and that term.
    pub fn leading(&self) -> Option<(u64, u64)> {
        let leaders = self.members.values().filter_map(|member| {
            let leadership = *member.node()?.leadership().borrow();
            leadership.leads.then_some((member.id, leadership.term))
        });
        leaders.max_by_key(|(_, term)| *term)
    }

    pub fn leader(&self) -> Option<u64> {
        self.leading().map(|(id, _)| id)
    }

    /// Runs until `condition` holds, for at most `limit`. Returns whether it holds.
    pub fn run_until(
        &mut self,
        limit: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<bool, String> {
        let deadline = self.now + limit;
        while self.now < deadline && !condition(self) {
            self.start_due()?;
            self.step()?;
        }
        Ok(condition(self))
    }

    pub fn run_for(&mut self, time: u64) -> Checked {
        self.run_until(time, |_| false).map(drop)
    }

    /// Requires that one of `members` leads within `limit`.
    pub fn expect_leader(&mut self, members: &[u64], limit: u64) -> Checked {
        let leads = |world: &Self| world.leader().is_some_and(|id| members.contains(&id));
        if self.run_until(limit, leads)? {
            return Ok(());
        }
        let (leader, now) = (self.leader(), self.now);
        Err(format!(
            "at {now}, {leader:?} leads, not one of {members:?}"
        ))
    }

    /// Requires that the current leader keeps its term for `time`.
    pub fn expect_no_change(&mut self, time: u64) -> Checked {
        let before = self.leading().ok_or("there is no leader to keep")?;
        if self.run_until(time, |world| world.leading() != Some(before))? {
            Err(format!("at {}, {before:?} no longer leads", self.now))
        } else {
            Ok(())
        }
    }

    /// Starts the cluster and makes `id` its leader, without overriding the priorities.
    pub fn begin_with_leader(&mut self, id: u64) -> Checked {
        self.run_for(4 * SECOND)?;
        let first = self.leader().ok_or("no leader was elected")?;
        if first != id {
            self.call(
                first,
                |node| async move { node.hand_over(&[id]).await.unwrap() },
            );
        }
        self.expect_leader(&[id], SECOND)?;
        self.run_for(SECOND)
    }

    /// Runs `call` in the process of a member, and doesn't wait for it.
    pub fn call<F>(&self, id: u64, call: impl FnOnce(RaftNode) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let member = &self.members[&id];
        let node = member.node().unwrap().clone();
        member.runtime().unwrap().spawn(call(node));
    }

    /// Makes a member transfer its leadership and refuse requests, as in a shutdown.
    pub fn shut_down(&self, id: u64) {
        self.call(id, |node| async move { node.shutdown().await });
    }

    /// Ends the process of a member, which stays down until it is started.
    pub fn kill(&mut self, id: u64) {
        self.crash(id);
        self.starts.remove(&id);
    }
}
