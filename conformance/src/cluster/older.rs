//! Restores a member's data from an older copy, as an operator might do with a volume snapshot or a
//! backup of the directory. The member must detect that and exit.

use super::{Cluster, START_LIMIT};
use crate::environment::Condition;
use crate::target::Kind;
use crate::wait;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// Minimum cluster size. A smaller cluster has no quorum while a member is being replaced.
const MEMBERS_MIN: usize = 3;
/// Number of leases that are granted and revoked after the copy was made.
const LEASES: i64 = 20;

/// A copy of a member's data.
pub struct DataCopy {
    nth: usize,
    dir: TempDir,
}

impl Cluster {
    /// Copies a member's data. A running member is paused meanwhile, so that all files are from the
    /// same moment, as in a volume snapshot.
    ///
    /// # Panics
    /// When the copy can't be written.
    pub fn copy_data(&mut self, nth: usize) -> DataCopy {
        let dir = TempDir::new_in(self.dir.path()).expect("the temporary directory is writable");
        let runs = self.members[nth].is_running();
        if runs {
            self.pause(nth);
        }
        let member = &self.members[nth];
        copy(&member.data_dir(), &dir.path().join("data"));
        if member.log_volume().is_some() {
            copy(&member.wal_dir(), &dir.path().join("wal"));
        }
        if runs {
            self.resume(nth);
        }
        DataCopy { nth, dir }
    }

    /// Kills the member if it runs, and replaces its data by the copy. Does not start it.
    ///
    /// # Panics
    /// When a file can't be replaced.
    pub fn restore_data(&mut self, copied: &DataCopy) {
        self.kill(copied.nth);
        self.empty(copied.nth);
        let member = &self.members[copied.nth];
        copy(&copied.dir.path().join("data"), &member.data_dir());
        if member.log_volume().is_some() {
            copy(&copied.dir.path().join("wal"), &member.wal_dir());
        }
    }

    /// If the test environment has the condition `OlderCopy`, starts a follower on an older copy of
    /// its data, checks that the follower exits, and replaces it with a new member. This writes no
    /// keys.
    ///
    /// # Panics
    /// When the member does not exit, or can't be replaced.
    pub(super) fn restore_older_copy(&mut self) {
        let has = self.test_env().has(Condition::OlderCopy);
        // etcd does not detect an older copy: the member catches up or panics, depending on its
        // log.
        if !has || self.kind() != Kind::Sternpost || self.size() < MEMBERS_MIN {
            return;
        }
        wait::block_on(|| self.restore_and_replace());
    }

    async fn restore_and_replace(&mut self) {
        let nth = self.follower().await;
        let id = self.id(nth).await;
        let copied = self.copy_data(nth);
        self.write_leases(nth).await;
        self.restore_data(&copied);
        self.spawn(nth);
        let (status, last) = self.wait_end(nth);
        let ended = status.code() == Some(1) && last.contains("holds an older copy");
        assert!(ended, "{status}: {last}");
        self.empty(nth);
        self.replace(nth, id).await;
        self.wait_healthy(nth);
    }

    /// Grants and revokes leases, and waits until the member has applied these writes. Lease writes
    /// extend the raft log without changing the store's revision.
    async fn write_leases(&self, nth: usize) {
        let leader = self.wait_leader().await;
        for id in 1..=LEASES {
            self.grant_lease(leader, id).await;
            self.revoke_lease(leader, id).await;
        }
        let status = wait::until_async("a member's status", START_LIMIT, || self.status(leader));
        let written = status.await.raft_applied_index;
        wait::until_async("the member to apply the leases", START_LIMIT, || async {
            let applied = self.status(nth).await?.raft_applied_index;
            (applied >= written).then_some(())
        })
        .await;
    }
}

/// Copies the contents of a directory into another directory, which may already exist.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("the temporary directory is writable");
    let mut command = Command::new("cp");
    command.arg("-a").arg(from.join(".")).arg(to);
    let copied = command.status().expect("cp is installed");
    assert!(copied.success(), "{command:?}: {copied}");
}
