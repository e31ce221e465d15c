//! An in-process client for the Lock and Election services. It executes requests on behalf of the
//! caller. These requests go through the same functions as requests that the caller sends directly,
//! so the same permissions, quota and limits apply.

use super::{kv, lease, txn, watch::status_of};
use crate::{actor::Actor, services::Services, watch::stream::WatchStream, write::demand::Demand};
use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    stream::{self, Iter},
};
use std::{array::IntoIter, collections::VecDeque, future::pending, sync::Arc};
use sternpost_proto::{
    etcdserverpb::{self as pb, watch_request::RequestUnion},
    mvccpb,
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The TTL of the lease that is granted if a Lock or Election request names no lease, as in etcd.
/// The caller has to renew that lease.
const LEASE_TTL_SECS: i64 = 60;

/// The prefix of the error texts that etcd's own client recognizes.
const ETCD_ERROR_PREFIX: &str = "etcdserver: ";

/// Executes requests on behalf of a client.
#[derive(Clone)]
pub struct InProcessClient {
    services: Arc<Services>,
    actor: Actor,
    shed: CancellationToken,
    /// Whether the rates of `sternpost limit` apply to transactions.
    pub has_rates: bool,
}

impl InProcessClient {
    /// Acts on behalf of `actor`.
    pub fn new(services: Arc<Services>, actor: Actor) -> Self {
        let shed = services.member.shedding.begun();
        Self {
            services,
            actor,
            shed,
            has_rates: true,
        }
    }

    /// Whether this member has sent the client to another one.
    pub fn is_shed(&self) -> bool {
        self.shed.is_cancelled()
    }

    /// Returns the given lease, or grants a new one if `given` is 0.
    pub async fn lease(&self, given: i64) -> Result<i64, Status> {
        if given != 0 {
            return Ok(given);
        }
        let request = pb::LeaseGrantRequest {
            ttl: LEASE_TTL_SECS,
            id: 0,
        };
        let granted = lease::grant(self.services.clone(), self.actor.clone(), request).await?;
        Ok(granted.id)
    }

    /// Executes a transaction that writes.
    pub async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        self.txn_unless(pending(), request).await
    }

    /// Like [`Self::txn`], but gives up if `gone` completes before the transaction is proposed.
    pub async fn txn_unless(
        &self,
        gone: impl Future<Output = ()>,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        let (services, actor) = (&*self.services, &self.actor);
        let cost = txn::check(services, &request).await?;
        let payer = if self.has_rates {
            actor
        } else {
            &Actor::System
        };
        let demand = Demand::of_txn(&services.member, payer, &request, cost);
        let mut ticket = tokio::select! {
            biased;
            () = gone => return Err(Status::cancelled("the caller has gone")),
            ticket = services.writes.admit(actor, demand) => ticket?,
        };
        txn::propose(services, actor, &mut ticket, request, None).await
    }

    /// Deletes a key.
    pub async fn delete(&self, key: Bytes) -> Result<pb::DeleteRangeResponse, Status> {
        let request = pb::DeleteRangeRequest {
            key,
            ..Default::default()
        };
        Ok(kv::delete(&self.services, &self.actor, request).await?.1)
    }

    /// Reads the first key of a range. Also returns the response header.
    pub async fn first(
        &self,
        request: pb::RangeRequest,
    ) -> Result<(pb::ResponseHeader, Option<mvccpb::KeyValue>), Status> {
        let Services { member, reader, .. } = &*self.services;
        let (answer, revision) = reader.range(&self.actor, request).await?;
        member.metrics.mvcc.range_total.inc();
        Ok((member.header(revision), answer.kvs.into_iter().next()))
    }

    /// Watches a key, or the range up to `range_end`, for changes after a revision.
    pub fn watch(&self, key: Bytes, range_end: Bytes, after: i64) -> Changes {
        let Services { member, hubs, .. } = &*self.services;
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: after + 1,
            ..Default::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        let interval = member.config.progress_notify_interval();
        let (actor, requests) = (self.actor.clone(), stream::iter([Ok(request)]));
        Changes {
            stream: WatchStream::open(hubs.current(), actor, requests, false, interval),
            received: VecDeque::new(),
        }
    }
}

type OneRequest = Iter<IntoIter<Result<pb::WatchRequest, Status>, 1>>;

/// The events of a watch.
pub struct Changes {
    stream: WatchStream<OneRequest>,
    /// The rest of the last batch.
    received: VecDeque<pb::WatchResponse>,
}

impl Changes {
    /// The next events; `None` if a compaction removed events that weren't delivered yet.
    pub async fn next(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        while let Some(response) = self.next_response().await? {
            if response.canceled && response.compact_revision == 0 {
                return Err(Status::failed_precondition(response.cancel_reason));
            }
            if response.canceled {
                return Ok(None);
            }
            if !response.events.is_empty() {
                return Ok(Some(response));
            }
        }
        Ok(None)
    }

    async fn next_response(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        if self.received.is_empty()
            && let Some(batch) = self.stream.next().await
        {
            let batch = batch.map_err(status_of)?;
            for response in batch.responses {
                let messages = response.into_messages(batch.head);
                let messages = messages.map_err(|error| Status::internal(error.to_string()))?;
                self.received.extend(messages);
            }
        }
        Ok(self.received.pop_front())
    }
}

/// Converts an error to the form in which etcd's Lock and Election services return it. etcd builds
/// these services on its Go client, which keeps the text of a known error but drops the gRPC code.
pub fn strip_code(status: Status) -> Status {
    if status.message().starts_with(ETCD_ERROR_PREFIX) {
        Status::unknown(status.message())
    } else {
        status
    }
}
