//! The one path by which clients' writes of keys and leases enter the log.
//!
//! A write waits for these things, in this order, and keeps them in its [`Ticket`]:
//!
//! 1. the rates of `sternpost limit`;
//! 2. disk space, if it writes more than its request contains (`footprint.rs`);
//! 3. memory for its response (`read/of_write.rs`);
//! 4. a slot in the queue of writes. The proposal keeps it until it is applied, even if the client
//!    has gone.
//!
//! A put of a long key is then refused if the store has no memory for it (`memory.rs`).
//!
//! [`WriteAdmission::execute`] admits and proposes a write. Transactions take the two steps
//! separately, because their callers encode on another thread or give up while they wait.

use super::{
    demand::Demand,
    memory::{Pending, StoreMemory},
    propose::{Counted, Outcome},
    quota::Quota,
};
use crate::{
    actor::Actor,
    admission::{CALL_COST, FairQueue, Flow, ROW_COST, Slot, Window},
    error::{ApiError, quota_exceeded},
    memory::{CALL_BYTES, MemoryReservation, ResponseMemory, Use},
    read::Reader,
    rpc::{Reply, encode_in_buffers},
};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::internal::{auth_change::Change, command::Verb};
use sternpost_raft::{Admitted, Prepared, ProposalGuard};
use sternpost_storage::Response;
use sternpost_telemetry::traces;
use tonic::Status;

/// Bounds on the writes in flight. The lower one keeps a disk busy with large values. The upper one
/// stays below the number of unapplied entries at which raft refuses proposals.
const WRITES_MIN: u64 = 128 * CALL_COST;
const WRITES_MAX: u64 = 3072 * CALL_COST;
const _: () = assert!(WRITES_MAX / CALL_COST < sternpost_raft::BACKLOG_MAX);

/// Admits writes.
pub struct WriteAdmission {
    reader: Arc<Reader>,
    /// Keeps the store below its quota, and within its volume.
    pub quota: Quota,
    writes: Arc<FairQueue>,
    store_memory: StoreMemory,
}

/// What an admitted write holds.
pub struct Ticket<'a> {
    admission: &'a WriteAdmission,
    growth: u64,
    /// Set if the write had to wait in a queue.
    flow: Option<Flow>,
    write: Option<Arc<Slot>>,
    space: Option<Admitted<'a>>,
    memory: Option<ResponseMemory>,
    long_keys: Option<Pending<'a>>,
}

impl WriteAdmission {
    /// Sizes the queue by the memory limit.
    pub fn new(reader: Arc<Reader>, quota: Quota) -> Self {
        let weight_max = WRITES_MAX.min(reader.member.config.memory().writes);
        Self {
            writes: FairQueue::new(Window::between(WRITES_MIN, weight_max)),
            store_memory: StoreMemory::default(),
            reader,
            quota,
        }
    }

    /// Sizes the queue for another share of the memory limit.
    pub fn resize(&self, bytes: u64) {
        self.writes.limit(WRITES_MAX.min(bytes));
    }

    /// The weight of the writes that have a slot.
    #[cfg(test)]
    pub fn weight_in_flight(&self) -> u64 {
        self.writes.used()
    }

    /// Admits a write, proposes it, and waits until it is applied. The caller has checked the quota.
    pub async fn execute(
        &self,
        actor: &Actor,
        demand: Demand,
        verb: Verb,
    ) -> Result<(Ticket<'_>, Outcome), Status> {
        let mut ticket = self.admit(actor, demand).await?;
        let command = self.quota.proposer.prepare(actor, verb);
        let outcome = ticket.propose(actor, command, None).await?;
        Ok((ticket, outcome))
    }

    /// Waits until a write may be proposed. The caller has checked the quota, as etcd does first.
    pub async fn admit(&self, actor: &Actor, mut demand: Demand) -> Result<Ticket<'_>, ApiError> {
        demand
            .charges
            .wait(&self.reader.member, demand.weight)
            .await?;
        let space = self.quota.admit(&self.reader, demand.footprint).await?;
        let memory = self
            .reader
            .reserve_for_write(actor, demand.returned)
            .await?;
        let mut ticket = Ticket {
            admission: self,
            growth: demand.growth,
            flow: None,
            write: None,
            space,
            memory,
            long_keys: None,
        };
        if demand.charges.is_empty() {
            ticket.write = self.writes.try_enter(demand.weight).map(Arc::new);
        }
        if ticket.write.is_none() {
            let bytes = CALL_BYTES + (demand.weight - CALL_COST) as usize;
            let _queued = actor.account().charge(Use::Queued, bytes);
            let flow = Flow::of(&self.reader.member, actor, &demand.key);
            // Boxed, so that this case doesn't enlarge the future of every request.
            Box::pin(ticket.wait(flow, demand.weight)).await?;
        }
        ticket.long_keys = self.admit_keys(actor, demand.key_cost).await?;
        Ok(ticket)
    }

    /// Admits keys of the store with this [`sternpost_storage::long_key_cost`]. Names of users and
    /// roles are such keys too, as are the prefixes of quotas.
    pub async fn admit_keys(
        &self,
        actor: &Actor,
        cost: u64,
    ) -> Result<Option<Pending<'_>>, ApiError> {
        if cost == 0 {
            return Ok(None);
        }
        let flow = Flow::of(&self.reader.member, actor, b"");
        Box::pin(self.store_memory.admit_keys(&self.reader, flow, cost))
            .await
            .map(Some)
    }

    /// Admits the grant of a lease.
    pub async fn admit_lease(&self) -> Result<Pending<'_>, ApiError> {
        self.store_memory.admit_lease(&self.reader).await
    }

    /// Admits a change of users or roles that takes `growth` bytes of memory.
    pub async fn admit_auth(&self, change: &Change, growth: u64) -> Result<Pending<'_>, ApiError> {
        self.store_memory
            .admit_auth(&self.reader, change, growth)
            .await
    }
}

impl Ticket<'_> {
    async fn wait(&mut self, flow: Flow, weight: u64) -> Result<(), ApiError> {
        let (_span, admission) = (traces::enter("queue"), self.admission);
        self.flow = Some(flow);
        let slot = async {
            if let Some(slot) = admission.writes.try_enter(weight) {
                return slot;
            }
            AdmissionEvent::WriteQueued.count();
            admission.writes.enter(flow, weight, weight).await
        };
        // etcd has no such queue, so waiting is no error while the queue moves.
        let patience = admission.reader.member.config.request_timeout();
        tokio::select! {
            biased;
            slot = slot => self.write = Some(Arc::new(slot)),
            () = admission.writes.until_stuck(patience) => {
                AdmissionEvent::QueueTimedOut.count();
                return Err(ApiError::Timeout);
            }
        }
        // The writes before this one may have used up the space.
        admission.quota.check(self.growth).await
    }

    /// Proposes the write, and waits until it is applied. `memory` is that of the decoded request.
    pub async fn propose(
        &mut self,
        actor: &Actor,
        command: Result<Counted<Prepared>, ApiError>,
        memory: Option<Arc<MemoryReservation>>,
    ) -> Result<Outcome, Status> {
        let proposer = &self.admission.quota.proposer;
        let outcome = proposer
            .propose_prepared(command, self.guard(memory))
            .await?;
        self.applied(actor, &outcome).await?;
        Ok(outcome)
    }

    /// What the proposal keeps until it is applied, even if its client has gone.
    fn guard(&self, memory: Option<Arc<MemoryReservation>>) -> Option<ProposalGuard> {
        let slot = self.write.clone();
        match memory {
            Some(memory) => Some(Arc::new((slot, memory))),
            None => slot.map(|slot| slot as ProposalGuard),
        }
    }

    /// Makes room for the next write, and checks the quotas.
    async fn applied(&mut self, actor: &Actor, outcome: &Outcome) -> Result<(), Status> {
        if let Some(flow) = self.flow.filter(|_| outcome.events > 1) {
            self.admission
                .writes
                .charge(flow, outcome.events as u64 * ROW_COST);
        }
        self.write.take().inspect(|slot| slot.complete());
        self.space = None;
        self.long_keys = None;
        if let Response::OverQuota(rule) = &outcome.response {
            AdmissionEvent::QuotaRefused.count();
            return Err(quota_exceeded(rule));
        }
        actor.audit_result(|| outcome.describe());
        Ok(self.admission.quota.recheck(self.growth).await?)
    }

    /// Makes a large response hold its memory until it is sent.
    pub fn reply<M: Message>(self, actor: &Actor, answer: M) -> Reply<M> {
        if actor.account().needs_reservation(answer.encoded_len()) {
            self.reply_with(actor, encode_in_buffers(&answer))
        } else {
            Reply::Message(answer)
        }
    }

    /// Like [`Self::reply`], for an encoded response. It doesn't wait if it exceeds the reservation,
    /// because its values are already in memory.
    pub fn reply_with<M>(self, actor: &Actor, mut buffers: Vec<Bytes>) -> Reply<M> {
        let memory = self.memory.unwrap_or_else(|| actor.account().response(0));
        memory.attach(&mut buffers);
        Reply::Encoded(buffers)
    }
}
