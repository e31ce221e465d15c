//! Tracks when this member last received a message from its leader. openraft remembers a leader
//! until a new one is elected, even if the old leader has been gone for a long time.

use crate::types::TypeConfig;
use openraft::raft::{AppendError, AppendResult};
use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

/// The time of the leader's last message.
pub(crate) struct LeaderContact {
    started: Instant,
    /// When the last message arrived, in milliseconds since `started`, plus one. 0 means never.
    last: AtomicU64,
    /// Whether the leader was reported as lost. If so, its next message must wake the tasks that
    /// wait on `restored`.
    lost: AtomicBool,
    restored: Notify,
    silence_max: Duration,
}

impl LeaderContact {
    /// Creates a tracker that has seen no message yet. A leader counts as lost after a silence
    /// longer than `silence_max`.
    pub(crate) fn new(silence_max: Duration) -> Self {
        Self {
            started: Instant::now(),
            last: AtomicU64::new(0),
            lost: AtomicBool::new(true),
            restored: Notify::new(),
            silence_max,
        }
    }

    fn now(&self) -> u64 {
        let millis = self.started.elapsed().as_millis();
        u64::try_from(millis).unwrap_or(u64::MAX - 1) + 1
    }

    /// Records contact with the leader, given this member's response. A response with a higher vote
    /// doesn't count, because the sender is no longer the leader.
    pub(crate) fn note(&self, answer: &AppendResult<TypeConfig>) {
        if matches!(answer, Err(AppendError::HigherVote(_))) {
            return;
        }
        self.last.store(self.now(), Ordering::Release);
        if self.lost.load(Ordering::Acquire) && self.lost.swap(false, Ordering::AcqRel) {
            self.restored.notify_one();
        }
    }

    /// Whether any leader has sent a message since startup.
    pub(crate) fn has_occurred(&self) -> bool {
        self.last.load(Ordering::Acquire) != 0
    }

    /// Whether the leader has sent a message within the last `time`.
    pub(crate) fn is_within(&self, time: Duration) -> bool {
        let last = self.last.load(Ordering::Acquire);
        last != 0 && Duration::from_millis(self.now().saturating_sub(last)) <= time
    }

    /// Whether the leader has sent a message recently.
    pub(crate) fn is_recent(&self) -> bool {
        let last = self.last.load(Ordering::Acquire);
        let is_recent = self.is_within(self.silence_max);
        if !is_recent {
            self.lost.store(true, Ordering::Release);
            // Check again: a message may have arrived just before `lost` was set.
            return self.last.load(Ordering::Acquire) > last;
        }
        is_recent
    }

    /// Waits until a lost leader sends a message again.
    pub(crate) async fn restored(&self) {
        self.restored.notified().await;
    }
}
