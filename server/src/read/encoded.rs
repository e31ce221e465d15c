//! Reads whose responses are encoded on the thread that reads the keys. Encoding hundreds of
//! megabytes on an RPC thread would block the other connections of that thread.

use super::{Reader, Weight};
use crate::{actor::Actor, error::ApiError, memory::ResponseMemory};
use bytes::Bytes;
use std::sync::Arc;
use sternpost_proto::etcdserverpb as pb;
use sternpost_storage::{EncodedResponse, Grow, LeaseId, ReadView};

impl Reader {
    /// Executes a validated range. Returns the buffers of the `RangeResponse`, each of which ends
    /// between two fields.
    pub async fn encoded_range(
        self: &Arc<Self>,
        actor: &Actor,
        request: pb::RangeRequest,
    ) -> Result<Vec<Bytes>, ApiError> {
        let member = self.member.clone();
        let read = move |view: &ReadView, request: &_, grow: &mut Grow<'_>| {
            let mut answer = EncodedResponse::new(&pb::RangeResponse {
                header: Some(member.header(view.revision())),
                ..Default::default()
            });
            view.encode_range(request, &mut answer, grow)?;
            let bytes = answer.bytes();
            Ok((answer.into_buffers(), bytes))
        };
        let (buffers, reservation) = self.range_with(actor, request, read).await?;
        Ok(attached(buffers, reservation))
    }

    /// Executes a validated transaction that contains only ranges. Returns the buffers of the
    /// `TxnResponse`, and the number of executed ranges.
    pub async fn encoded_txn(
        self: &Arc<Self>,
        actor: &Actor,
        request: pb::TxnRequest,
    ) -> Result<(Vec<Bytes>, usize), ApiError> {
        let member = self.member.clone();
        let read = move |view: &ReadView, request: &_, grow: &mut Grow<'_>| {
            let mut answer = EncodedResponse::new(&pb::TxnResponse {
                header: Some(member.header(view.revision())),
                ..Default::default()
            });
            let ranges = view.encode_read_txn(request, &mut answer, grow)?;
            let bytes = answer.bytes();
            Ok(((answer.into_buffers(), ranges), bytes))
        };
        let ((buffers, ranges), reservation) = self.read_txn_with(actor, request, read).await?;
        Ok((attached(buffers, reservation), ranges))
    }

    /// Adds the header and the lease's keys to `times`, and returns the buffers of the result. The user
    /// needs read permission for all keys.
    pub async fn encoded_lease(
        self: &Arc<Self>,
        actor: &Actor,
        times: pb::LeaseTimeToLiveResponse,
    ) -> Result<Vec<Bytes>, ApiError> {
        let (member, principal, id) = (self.member.clone(), actor.principal(), LeaseId(times.id));
        let read = move |view: &ReadView, grow: &mut Grow<'_>| {
            principal.check_permission(view, |rights| rights.read_lease(id))?;
            let mut answer = EncodedResponse::new(&pb::LeaseTimeToLiveResponse {
                header: Some(member.header(view.revision())),
                ..times.clone()
            });
            view.encode_lease_keys(id, &mut answer, grow)?;
            let bytes = answer.bytes();
            Ok((answer.into_buffers(), bytes))
        };
        let (task, view) = (
            self.task(read, |_, _, _| ()),
            self.member.node.reads().view(),
        );
        // The number of keys is unknown, so the read begins as a short one.
        let (buffers, reservation) = task
            .run((actor, Bytes::new()), view, Weight::Long(1))
            .await?;
        Ok(attached(buffers, reservation))
    }
}

fn attached(mut buffers: Vec<Bytes>, reservation: Option<ResponseMemory>) -> Vec<Bytes> {
    if let Some(reservation) = reservation {
        reservation.attach(&mut buffers);
    }
    buffers
}
