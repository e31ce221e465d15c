//! The one path by which clients' writes of keys and leases enter the log.
//!
//! A write waits for these things, in this order, and keeps them in its [`Ticket`]:
//!
//! 1. the rates of `sternpost limit`;
//! 2. disk space, if it writes more than its request contains (`footprint.rs`);
//! 3. memory for its response: the measured size, or else a slot in the queue of responses;
//! 4. a slot in the queue of writes. The proposal keeps it until it is applied, even if the client
//!    has gone.
//!
//! A holder of a slot for its response waits for memory later. So a holder of memory never waits for
//! such a slot.

use super::{demand::Demand, propose::Outcome, quota::Quota};
use crate::{
    actor::Actor,
    admission::{CALL_COST, FairQueue, Flow, ROW_COST, Slot, Window},
    error::{ApiError, quota_exceeded},
    memory::{ReadReservation, SMALL_MESSAGE_BYTES},
    read::Reader,
    rpc::Reply,
};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use sternpost_metrics::AdmissionEvent;
use sternpost_raft::{Admitted, ProposalGuard};
use sternpost_storage::Response;
use sternpost_telemetry::traces;
use tokio::time::timeout;
use tonic::Status;

/// Bounds on the writes in flight. The lower one keeps a disk busy with large values. The upper one
/// stays below the number of unapplied entries at which raft refuses proposals.
const WRITES_MIN: u64 = 128 * CALL_COST;
const WRITES_MAX: u64 = 3072 * CALL_COST;
/// Bounds on the responses with values of unknown size. Between them, the number is as many values of
/// maximum size as fit into the memory for connections.
const RESPONSES_MIN: u64 = 8;
const RESPONSES_MAX: u64 = 128;

/// Admits writes.
pub struct WriteAdmission {
    reader: Arc<Reader>,
    /// Keeps the store below its quota, and within its volume.
    pub quota: Quota,
    writes: Arc<FairQueue>,
    responses: Arc<FairQueue>,
}

/// What an admitted write holds.
pub struct Ticket<'a> {
    admission: &'a WriteAdmission,
    growth: u64,
    /// Set if the write had to wait in a queue.
    flow: Option<Flow>,
    write: Option<Arc<Slot>>,
    space: Option<Admitted<'a>>,
    memory: Option<ReadReservation>,
    response: Option<Slot>,
}

impl WriteAdmission {
    /// Sizes the queues by the memory for connections.
    pub fn new(reader: Arc<Reader>, quota: Quota) -> Self {
        let config = &reader.member.config;
        let share = config.memory().connections;
        let responses =
            (share / config.grpc_receive_max() as u64).clamp(RESPONSES_MIN, RESPONSES_MAX);
        Self {
            writes: FairQueue::new(Window::between(WRITES_MIN, WRITES_MAX.min(share / 4))),
            responses: FairQueue::new(Window::fixed(responses)),
            reader,
            quota,
        }
    }

    /// The weight of the writes that have a slot.
    #[cfg(test)]
    pub fn weight_in_flight(&self) -> u64 {
        self.writes.used()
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
        let needs_response = demand.has_values && memory.is_none();
        let mut ticket = Ticket {
            admission: self,
            growth: demand.growth,
            flow: None,
            write: None,
            space,
            memory,
            response: needs_response
                .then(|| self.responses.try_enter(1))
                .flatten(),
        };
        if ticket.response.is_some() == needs_response && demand.charges.is_empty() {
            ticket.write = self.writes.try_enter(demand.weight).map(Arc::new);
        }
        if ticket.write.is_none() {
            if !actor.account().may_wait() {
                AdmissionEvent::MemoryRefused.count();
                return Err(ApiError::RequestTooManyRequests);
            }
            let flow = Flow::of(&self.reader.member, actor, &demand.key);
            // Boxed, so that this case doesn't enlarge the future of every request.
            Box::pin(ticket.wait(flow, demand.weight, needs_response)).await?;
        }
        Ok(ticket)
    }
}

impl Ticket<'_> {
    async fn wait(
        &mut self,
        flow: Flow,
        weight: u64,
        needs_response: bool,
    ) -> Result<(), ApiError> {
        let (_span, admission) = (traces::enter("queue"), self.admission);
        self.flow = Some(flow);
        let slots = async {
            if needs_response && self.response.is_none() {
                AdmissionEvent::ResponseQueued.count();
                self.response = Some(admission.responses.enter(flow, 1, weight).await);
            }
            if let Some(slot) = admission.writes.try_enter(weight) {
                return slot;
            }
            AdmissionEvent::WriteQueued.count();
            admission.writes.enter(flow, weight, weight).await
        };
        let Ok(slot) = timeout(admission.reader.member.config.request_timeout(), slots).await
        else {
            AdmissionEvent::QueueTimedOut.count();
            return Err(ApiError::Timeout);
        };
        self.write = Some(Arc::new(slot));
        // The writes before this one may have used up the space.
        admission.quota.check(self.growth).await
    }

    /// What the proposal has to keep.
    pub fn guard(&self) -> Option<ProposalGuard> {
        self.write.clone().map(|slot| slot as ProposalGuard)
    }

    /// Makes room for the next write, and checks the quotas.
    pub async fn applied(&mut self, actor: &Actor, outcome: &Outcome) -> Result<(), Status> {
        if let Some(flow) = self.flow.filter(|_| outcome.events > 1) {
            self.admission
                .writes
                .charge(flow, outcome.events as u64 * ROW_COST);
        }
        self.write.take().inspect(|slot| slot.complete());
        self.space = None;
        if let Response::OverQuota(rule) = &outcome.response {
            AdmissionEvent::QuotaRefused.count();
            return Err(quota_exceeded(rule));
        }
        actor.audit_result(|| outcome.describe());
        Ok(self.admission.quota.recheck(self.growth).await?)
    }

    /// Makes a large response hold memory for reads until it is sent.
    pub async fn reply<M: Message>(self, actor: &Actor, answer: M) -> Reply<M> {
        if self.memory.is_none() && self.response.is_none()
            || answer.encoded_len() <= SMALL_MESSAGE_BYTES
        {
            return Reply::Message(answer);
        }
        // Boxed, so that this rare case doesn't enlarge the future of every request.
        Box::pin(self.reply_with(actor, answer.encoded_len(), move || answer.encode_to_vec())).await
    }

    /// Like [`Self::reply`], for a response of `bytes`. It keeps its slot until it has the memory, so
    /// that clients that don't read can't make responses pile up.
    pub async fn reply_with<M>(
        self,
        actor: &Actor,
        bytes: usize,
        encode: impl FnOnce() -> Vec<u8>,
    ) -> Reply<M> {
        let account = actor.account();
        let memory = match self.memory {
            None if bytes > SMALL_MESSAGE_BYTES => account.reserve_read(bytes).await.ok(),
            memory => memory,
        };
        let mut buffers = vec![Bytes::from(encode())];
        match memory {
            Some(memory) => memory.attach(&mut buffers),
            // The write has taken effect, so its client must not get an error.
            None => buffers[0] = account.attach(buffers[0].clone()),
        }
        Reply::Encoded(buffers)
    }
}
