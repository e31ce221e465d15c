//! Linearizable and serializable reads.
//!
//! Where a read runs depends on its size. A single key, or a short range, is read directly on the
//! RPC thread of its connection. A long range runs on a bounded thread pool, so that listing a
//! million keys can't delay a put on the same thread.
//!
//! The size of a range is not known in advance. So a range that looks short is tried on the RPC
//! thread with a limit on rows and bytes. If it exceeds the limit, it starts again on the pool.

mod encoded;
mod hash;
pub mod of_write;
mod pool;
pub mod scrub;
pub mod stream;
mod task;
pub mod throttle;

pub use hash::HASH_STEP_ROWS;
pub use pool::{ReadClass, ReadPool};

use crate::{
    actor::{Actor, Principal},
    error::ApiError,
    member::{Member, Unfit},
};
use std::{sync::Arc, time::Duration};
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::etcdserverpb::{self as pb, range_request::SortTarget, request_op::Request};
use sternpost_raft::ReadIndexError;
use sternpost_storage::{Grow, ReadBudget, ReadError, ReadView};
use sternpost_telemetry::traces;
use task::{Observe, Read, Reserved, Task};
use tokio::time::{Instant, timeout_at};

/// How many rows a range may read on the RPC thread. A key with a large value has two.
const INLINE_ROWS_MAX: u64 = 256;
/// A page with a higher limit goes directly to the pool if it may be full.
const INLINE_PAGE_KEYS_MAX: u64 = INLINE_ROWS_MAX / 2;
/// How many additional rows the RPC thread may read to count the keys beyond a request's limit. The
/// store keeps a table with the number of keys in each block of consecutive keys, so counting reads
/// individual keys only in the blocks at both ends of the range.
const INLINE_COUNT_ROWS: u64 = 1024;
/// How many bytes a range may read on the RPC thread. Reading them takes less than a millisecond,
/// even if the data is compressed.
const INLINE_BYTES_MAX: u64 = 512 << 10;
/// Ranges that may have more keys than this go directly to the pool. Smaller ranges are first tried
/// on the RPC thread, where most of them finish.
const TRY_INLINE_KEYS_MAX: u64 = INLINE_ROWS_MAX + INLINE_COUNT_ROWS;
/// The pause before a read index is requested again.
const READ_INDEX_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Where a read runs, with an upper bound on its number of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Weight {
    /// A single key, read on the RPC thread.
    Point,
    /// The read is tried on the RPC thread. If it exceeds this budget, it is repeated on the pool.
    TryInline(u64, ReadBudget),
    /// The read goes directly to the pool.
    Long(u64),
}

/// Executes reads on this member. A read checks the user's permissions in the same view of the
/// store from which it reads the keys, because users and roles may differ between two views.
pub struct Reader {
    /// State that all parts of the server share.
    pub member: Arc<Member>,
    /// Runs long reads.
    pub pool: ReadPool,
}

impl Reader {
    /// A reader with an idle pool.
    pub fn new(member: Arc<Member>) -> Self {
        let pool = ReadPool::new();
        pool.fit_into(member.memory_shares().limit);
        Self { member, pool }
    }

    /// Waits until everything that was acknowledged before this call is applied here.
    pub async fn read_index(&self) -> Result<(), ApiError> {
        let _span = traces::enter("read_index");
        match self.member.node.read_index().await {
            Ok(()) => Ok(()),
            Err(ReadIndexError::NoLeader) => Box::pin(self.read_index_without_leader()).await,
            Err(error) => Err(self.read_index_failed(error)),
        }
    }

    /// Waits for a leader until the request times out, as in etcd.
    #[cold]
    async fn read_index_without_leader(&self) -> Result<(), ApiError> {
        let deadline = Instant::now() + self.member.config.request_timeout();
        loop {
            if self
                .member
                .leadership
                .wait_for_leader(deadline)
                .await
                .is_err()
            {
                return Err(self.read_index_failed(ReadIndexError::TimedOut));
            }
            match timeout_at(deadline, self.member.node.read_index()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(ReadIndexError::NoLeader)) => {
                    tokio::time::sleep(READ_INDEX_RETRY_DELAY).await
                }
                Ok(Err(error)) => return Err(self.read_index_failed(error)),
                Err(_elapsed) => return Err(self.read_index_failed(ReadIndexError::TimedOut)),
            }
        }
    }

    fn read_index_failed(&self, error: ReadIndexError) -> ApiError {
        self.member.metrics.server.read_indexes_failed.inc();
        if error == ReadIndexError::TimedOut {
            self.member.metrics.server.slow_read_indexes.inc();
        }
        error.into()
    }

    /// The newest view, unless the CORRUPT alarm in it says that its data is wrong. That alarm may be
    /// newer than the last periodic check.
    fn trusted_view(&self) -> Result<Arc<ReadView>, ApiError> {
        let view = self.member.node.reads().view();
        if view.is_diverged(self.member.identity.member_id) {
            self.member.shedding.set(Some(Unfit::Diverged));
            return Err(ApiError::UseAnotherMember);
        }
        Ok(view)
    }

    /// The number of leases in this member's store.
    pub async fn lease_count(&self) -> Result<u64, ApiError> {
        let view = self.member.node.reads().view();
        if let Some(count) = view.known_lease_count() {
            return Ok(count);
        }
        let count = move || view.lease_count();
        Ok(Box::pin(self.pool.run(ReadClass::Short, count)).await??)
    }

    /// Rejects linearizable reads on a learner, which only serves serializable ones.
    pub fn check_learner(&self, request: &pb::RangeRequest) -> Result<(), ApiError> {
        if !request.serializable && self.member.role.is_learner() {
            return Err(ApiError::NotSupportedForLearner);
        }
        Ok(())
    }

    /// Executes a validated range with a small response. Returns the response, which has no header
    /// yet, and the revision of the view that was read.
    pub async fn range(
        self: &Arc<Self>,
        actor: &Actor,
        request: pb::RangeRequest,
    ) -> Result<(pb::RangeResponse, i64), ApiError> {
        let read = |view: &ReadView, request: &_, _: &mut Grow<'_>| {
            Ok(((view.range(request)?, view.revision()), 0))
        };
        let (answered, _) = self.range_with(actor, request, read).await?;
        Ok(answered)
    }

    /// Calls `read` to execute a validated range. `read` returns its result and the result's size.
    /// If it exceeds a limit on rows, bytes or memory, it is called again.
    pub async fn range_with<T: Send + 'static>(
        self: &Arc<Self>,
        actor: &Actor,
        request: pb::RangeRequest,
        read: impl Fn(&ReadView, &pb::RangeRequest, &mut Grow<'_>) -> Read<T> + Send + 'static,
    ) -> Reserved<T> {
        if !request.serializable {
            self.read_index().await?;
        }
        let view = self.trusted_view()?;
        let weight = range_weight(&view, &request);
        let observe: Observe = |metrics, is_ok, duration| {
            metrics.server.range_duration.observe(is_ok, duration);
        };
        let (principal, key) = (actor.principal(), request.key.clone());
        let read = move |view: &ReadView, grow: &mut Grow<'_>| {
            may_range(&principal, view, &request)?;
            read(view, &request, grow)
        };
        let task = self.task(read, observe);
        task.run((actor, key), view, weight).await
    }

    /// Calls `read` to execute a validated transaction that only contains ranges. See
    /// [`Reader::range_with`].
    pub async fn read_txn_with<T: Send + 'static>(
        self: &Arc<Self>,
        actor: &Actor,
        request: pb::TxnRequest,
        read: impl Fn(&ReadView, &pb::TxnRequest, &mut Grow<'_>) -> Read<T> + Send + 'static,
    ) -> Reserved<T> {
        if !is_serializable(&request) {
            self.read_index().await?;
        }
        let view = self.trusted_view()?;
        let weight = txn_weight(&view, &request);
        let key = ranges(&request)
            .next()
            .map(|it| it.key.clone())
            .unwrap_or_default();
        let principal = actor.principal();
        let read = move |view: &ReadView, grow: &mut Grow<'_>| {
            principal.check_permission(view, |rights| {
                rights.txn(&request)?;
                Ok::<_, ReadError>(rights.check_auth_revision()?)
            })?;
            read(view, &request, grow)
        };
        let task = self.task(read, |_, _, _| ());
        task.run((actor, key), view, weight).await
    }

    fn task<F>(self: &Arc<Self>, read: F, observe: Observe) -> Task<F> {
        Task {
            reader: self.clone(),
            read,
            observe,
        }
    }
}

fn response_too_large() -> ApiError {
    AdmissionEvent::ResponseRefused.count();
    ApiError::ResponseTooLarge
}

/// Checks the permission to read a range.
fn may_range(
    principal: &Principal,
    view: &ReadView,
    request: &pb::RangeRequest,
) -> Result<(), ApiError> {
    principal.check_permission(view, |rights| {
        rights.range(&request.key, &request.range_end)?;
        rights.check_auth_revision()
    })
}

/// Whether keys have to be filtered by revision after they were read.
pub fn has_revision_filter(request: &pb::RangeRequest) -> bool {
    request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0
}

/// Classifies a range. A single key is always short. At the newest revision, counts and small
/// ranges are short too. At an older revision, they are always long.
fn range_weight(view: &ReadView, request: &pb::RangeRequest) -> Weight {
    if request.range_end.is_empty() {
        return Weight::Point;
    }
    let limit_applies = request.sort_target() == SortTarget::Key
        && request.sort_order() != pb::range_request::SortOrder::Descend
        && !has_revision_filter(request);
    let mut keys = view.count_at_most(&request.key, &request.range_end);
    let mut rows = INLINE_ROWS_MAX;
    match u64::try_from(request.limit) {
        _ if request.count_only => rows = INLINE_COUNT_ROWS,
        Ok(limit) if limit_applies && limit > 0 => {
            if limit <= INLINE_PAGE_KEYS_MAX {
                rows += INLINE_COUNT_ROWS;
            } else if keys > limit {
                return Weight::Long(limit);
            }
            keys = keys.min(limit);
        }
        _ => {}
    }
    let is_newest = request.revision <= 0 || request.revision == view.revision();
    if !is_newest || (keys > TRY_INLINE_KEYS_MAX && !request.count_only) {
        return Weight::Long(keys);
    }
    let bytes = INLINE_BYTES_MAX;
    Weight::TryInline(keys, ReadBudget { rows, bytes })
}

/// Classifies a transaction by the total of its ranges.
fn txn_weight(view: &ReadView, request: &pb::TxnRequest) -> Weight {
    let (mut all, mut is_long) = (0, false);
    let mut budget = ReadBudget {
        rows: INLINE_ROWS_MAX + INLINE_COUNT_ROWS,
        bytes: INLINE_BYTES_MAX,
    };
    for range in ranges(request) {
        all += match range_weight(view, range) {
            Weight::Point => 1,
            Weight::TryInline(keys, alone) => {
                budget.rows = budget.rows.min(alone.rows);
                keys
            }
            Weight::Long(keys) => {
                is_long = true;
                keys
            }
        };
    }
    if is_long {
        return Weight::Long(all);
    }
    Weight::TryInline(all, budget)
}

/// The ranges of both branches.
pub fn ranges(request: &pb::TxnRequest) -> impl Iterator<Item = &pb::RangeRequest> {
    let operations = request.success.iter().chain(&request.failure);
    operations.filter_map(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    })
}

/// Whether a read-only transaction needs no read index. True if all its ranges are serializable.
fn is_serializable(request: &pb::TxnRequest) -> bool {
    ranges(request).all(|range| range.serializable)
}

#[cfg(test)]
mod tests;
