//! The things that clients, operators and other programs do.

use super::load::GROUPS;
use super::run::{LIMIT, MIB, Run};
use bytes::Bytes;
use rand::RngExt as _;
use std::time::{Duration, Instant};
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};
use tokio::time::timeout;

/// Limits for the puts of the first load and of a later step. They keep runs with tiny rows short.
const FIRST_PUTS_MAX: usize = 150_000;
const STEP_PUTS_MAX: usize = 24_000;
const CHURN_ROUNDS: usize = 6;
/// The space that a member needs besides its files and those of a snapshot.
const WORKING_BYTES: u64 = 64 * MIB;
/// How long a volume stays full if a defragmentation waits for space.
const FULL_FOR: Duration = Duration::from_secs(2);
/// A member that reports a full volume may still free enough space within this time.
const STUCK_AFTER: Duration = Duration::from_secs(10);
/// The start of the error of a member that has no space for a snapshot.
const SNAPSHOT_REFUSED: &str = "no space left on device: a snapshot of";

impl Run {
    pub async fn first_load(&mut self) {
        let bytes = self.quota / 100 * self.rng.random_range(40..120);
        self.put_or_recover(bytes, FIRST_PUTS_MAX / self.cluster.size(), false)
            .await;
    }

    pub async fn grow(&mut self) {
        println!("  grow");
        self.put_or_recover(self.quota / 2, STEP_PUTS_MAX, false)
            .await;
    }

    /// Overwrites keys all over the store, and compacts as the Kubernetes API server does.
    pub async fn churn(&mut self) {
        println!("  churn");
        for _ in 0..CHURN_ROUNDS {
            self.put_or_recover(self.quota / 8, STEP_PUTS_MAX / CHURN_ROUNDS, true)
                .await;
            self.compact(false).await;
        }
    }

    pub async fn delete_and_compact(&mut self) {
        println!("  delete");
        let (groups, physical) = (self.rng.random_range(1..=GROUPS), self.rng.random());
        self.delete_groups(groups).await;
        self.compact(physical).await;
    }

    /// After a physical compaction, `dbSizeInUse` says what a defragmentation leaves.
    pub async fn defragment_and_compare(&mut self) {
        println!("  defragment");
        self.put_or_recover(self.quota / 8, STEP_PUTS_MAX / 4, true)
            .await;
        self.delete_groups(1).await;
        self.put_small().await;
        self.compact(true).await;
        let in_use = self.status(self.member).await.db_size_in_use;
        self.defragment(self.member).await;
        let left = self.status(self.member).await.db_size;
        assert!(
            in_use.abs_diff(left) <= left as u64 / 50 + MIB / 4,
            "{in_use} were in use, {left} are left"
        );
    }

    pub async fn kill_during_rewrites(&mut self) {
        println!("  kill");
        self.put_or_recover(self.quota / 4, STEP_PUTS_MAX / 4, true)
            .await;
        self.compact(false).await;
        let nth = self.rng.random_range(0..self.cluster.size());
        self.restart(nth).await;
    }

    pub async fn catch_up_by_snapshot(&mut self) {
        println!("  catch up");
        let away = (self.member + 1) % self.cluster.size();
        let old_bytes = self.file_bytes(away);
        self.cluster.kill(away);
        self.churn().await;
        let refusals = self.snapshot_refusals(away);
        self.cluster.spawn(away);
        let has_caught_up =
            wait::until_async("a snapshot, or its second refusal", LIMIT, || async {
                let has_caught_up = self.has_caught_up(away).await;
                (has_caught_up || self.snapshot_refusals(away) > refusals + 1)
                    .then_some(has_caught_up)
            });
        if has_caught_up.await {
            return;
        }
        // As in etcd, both stores must fit on the volume. The error tells the operator to enlarge it.
        let others = (0..self.cluster.size()).filter(|nth| *nth != away);
        let both = old_bytes + others.map(|nth| self.file_bytes(nth)).max().unwrap_or(0);
        println!("  two stores of {} MiB in all don't fit", both / MIB);
        assert!(both + WORKING_BYTES + self.quota / 4 > self.volume_bytes);
        let space = &self.volumes.all()[away];
        space.resize(3 * self.volume_bytes).expect("the files fit");
        self.wait_caught_up(away).await;
        let dir = self.cluster.member(away).data_dir().join("member");
        wait::until("the old store is removed", LIMIT, || {
            let names = std::fs::read_dir(&dir)
                .ok()?
                .flatten()
                .map(|it| it.file_name());
            let stores = names.filter(|it| it.to_string_lossy().starts_with("state"));
            (stores.count() == 1).then_some(())
        });
        // The larger volume has let the member take a larger reserve.
        let used = 3 * self.volume_bytes - space.free_bytes();
        let bytes = self.volume_bytes.max(used + 4 * MIB);
        space.resize(bytes).expect("the files fit");
        // A store sizes its files for the volume that it is opened on.
        self.restart(away).await;
    }

    /// Another program fills all volumes while the members rewrite their files, and so takes the
    /// space that they have released for that. Nothing is lost, and they resume once it is freed.
    pub async fn fill_volumes_during_rewrites(&mut self) {
        println!("  fill during rewrites");
        self.put_or_recover(self.quota / 8, STEP_PUTS_MAX / 4, true)
            .await;
        self.compact(false).await;
        self.check_volumes().await;
        self.volumes.all().iter().for_each(Space::fill);
        let mut client = self.ours.clone();
        let defragment = client.maintenance.defragment(pb::DefragmentRequest {});
        println!(
            "  defrag: {:?}",
            timeout(FULL_FOR, defragment).await.map(|it| it.is_ok())
        );
        self.free_volumes().await;
    }

    /// Another program fills all volumes. The reserve is enough for the way out.
    pub async fn fill_volumes(&mut self) {
        println!("  fill");
        self.put_or_recover(self.quota / 16, STEP_PUTS_MAX / 8, true)
            .await;
        self.check_volumes().await;
        for nth in 0..self.cluster.size() {
            self.defragment(nth).await;
        }
        self.volumes.wait_until_steady();
        for nth in 0..self.cluster.size() {
            // A member that noticed the shortage would free space, which the file would take too.
            self.cluster.pause(nth);
            self.volumes.all()[nth].fill();
            self.cluster.resume(nth);
        }
        if self.rng.random() {
            self.restart(self.member).await;
        }
        // The members may free some of their own space first.
        for puts in 0.. {
            assert!(
                puts * (128 << 10) < 2 * self.quota,
                "puts are never refused"
            );
            let txn = self.load.filler(&mut self.rng, puts);
            if !self.send(vec![txn]).await {
                break;
            }
        }
        self.delete(Bytes::from_static(b"z"), Bytes::from_static(b"\0"))
            .await;
        self.delete_groups(GROUPS / 2).await;
        self.compact(true).await;
        let mut stuck = 0;
        for nth in 0..self.cluster.size() {
            if self.catches_up_on_a_full_volume(nth).await {
                self.defragment(nth).await
            } else {
                stuck += 1
            }
        }
        assert!(2 * stuck < self.cluster.size(), "{stuck} members are stuck");
        self.disarm().await;
        self.free_volumes().await;
    }

    /// A quorum may have had room for more puts than this member. It then can't reach the deletions
    /// behind them, and must say why.
    async fn catches_up_on_a_full_volume(&self, nth: usize) -> bool {
        let began = Instant::now();
        let check = || async {
            if self.has_caught_up(nth).await {
                return Some(true);
            }
            let page = self
                .cluster
                .credentials()
                .get(self.cluster.endpoint(nth), "/health");
            let is_full = page.is_ok_and(|it| it.body.contains("no space left on device"));
            (is_full && nth != self.member && began.elapsed() >= STUCK_AFTER).then_some(false)
        };
        wait::until_async("a member has caught up or reports its disk", LIMIT, check).await
    }

    async fn free_volumes(&mut self) {
        self.volumes.all().iter().for_each(Space::release);
        self.wait_accepts_puts().await;
        for nth in 0..self.cluster.size() {
            self.defragment(nth).await;
        }
        self.volumes.wait_until_steady();
        self.volumes.excuse(&self.cluster);
    }

    pub async fn check_volumes(&self) {
        for nth in 0..self.cluster.size() {
            self.wait_caught_up(nth).await;
        }
        if self.has_promised_volume() {
            self.volumes.assert_never_full(&self.cluster);
        }
    }

    /// Whatever has happened, a deletion and a compaction make room for puts.
    pub async fn take_the_way_out(&mut self) {
        self.delete_groups(GROUPS / 2).await;
        self.compact(true).await;
        self.disarm().await;
        self.wait_accepts_puts().await;
        self.check_volumes().await;
    }

    /// Puts, and follows the manual if that is refused.
    async fn put_or_recover(&mut self, bytes: u64, puts_max: usize, overwrites: bool) {
        if self.put(bytes, puts_max, overwrites).await {
            return;
        }
        self.delete_groups(GROUPS / 4).await;
        self.compact(true).await;
        if self.rng.random() {
            self.defragment(self.member).await;
        }
        self.disarm().await;
    }

    async fn delete_groups(&mut self, count: u8) {
        let first = b'a' + self.rng.random_range(0..=GROUPS - count);
        self.delete(vec![first].into(), vec![first + count].into())
            .await;
    }

    /// Puts one small key. Returns whether that was accepted.
    async fn put_small(&mut self) -> bool {
        let put = pb::PutRequest {
            key: "small".into(),
            ..Default::default()
        };
        let success = vec![pb::RequestOp {
            request: Some(Request::RequestPut(put)),
        }];
        self.send(vec![pb::TxnRequest {
            success,
            ..Default::default()
        }])
        .await
    }

    async fn wait_accepts_puts(&mut self) {
        let began = Instant::now();
        while !self.put_small().await {
            assert!(began.elapsed() < LIMIT, "puts are still refused");
        }
    }

    async fn restart(&mut self, nth: usize) {
        self.cluster.kill(nth);
        self.cluster.spawn(nth);
        self.wait_caught_up(nth).await;
        self.ours = self.cluster.client(self.member);
        // A read needs a leader.
        self.mod_revision(&Bytes::from_static(b"small")).await;
    }

    async fn defragment(&self, nth: usize) {
        self.wait_caught_up(nth).await;
        // On a full volume, each attempt frees space for the next.
        let attempt = || async {
            let mut client = self.cluster.client(nth);
            client
                .maintenance
                .defragment(pb::DefragmentRequest {})
                .await
                .ok()
        };
        wait::until_async("a defragmentation", LIMIT, attempt).await;
    }

    async fn status(&self, nth: usize) -> pb::StatusResponse {
        wait::until_async("a status", LIMIT, || self.cluster.status(nth)).await
    }

    async fn has_caught_up(&self, nth: usize) -> bool {
        let member = self.cluster.member(nth);
        assert!(
            !member.has_ended(),
            "the member exited:\n{}",
            member.log_tail()
        );
        let status = self.cluster.status(nth).await;
        status.is_some_and(|status| status.header.expect("it has one").revision >= self.revision)
    }

    async fn wait_caught_up(&self, nth: usize) {
        let check = || async { self.has_caught_up(nth).await.then_some(()) };
        wait::until_async("a member has caught up", LIMIT, check).await;
    }

    fn file_bytes(&self, nth: usize) -> u64 {
        self.cluster
            .metric(nth, "sternpost_db_disk_bytes")
            .expect("the member has the metric") as u64
    }

    fn snapshot_refusals(&self, nth: usize) -> usize {
        self.cluster
            .member(nth)
            .log_text()
            .matches(SNAPSHOT_REFUSED)
            .count()
    }
}
