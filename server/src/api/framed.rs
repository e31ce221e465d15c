//! Encodes responses to read requests as gRPC frames, on the thread that reads the keys. Encoding
//! hundreds of megabytes on an RPC thread would block the other connections of that thread.

use crate::{
    error::ApiError,
    read::{Reader, ResponseReservation, throttle::Throttle},
    rpc::{Framed, PREFIX_LEN, prefix},
};
use bytes::Bytes;
use std::collections::VecDeque;
use sternpost_proto::etcdserverpb as pb;
use sternpost_storage::{EncodedResponse, ReadView};
use tonic::Status;

/// The buffers that make up a response's gRPC frame, or an error if the response is too long for
/// one frame.
pub type Pieces = Result<VecDeque<Bytes>, Status>;

/// Executes a validated range. Returns the response and its size in memory.
pub fn range(
    reader: &Reader,
    view: &ReadView,
    request: &pb::RangeRequest,
) -> Result<(Pieces, u64), ApiError> {
    let front = pb::RangeResponse {
        header: Some(reader.member.header(view.revision())),
        ..Default::default()
    };
    let mut answer = EncodedResponse::new(PREFIX_LEN, &front);
    let mut throttle = Throttle::new(reader);
    view.encode_range(request, &mut answer, &mut || throttle.pause_if_saturated())?;
    Ok(framed(answer))
}

/// Executes a validated transaction that contains only ranges. Returns the response, the number
/// of ranges, and the size in memory.
pub fn read_txn(
    reader: &Reader,
    view: &ReadView,
    request: &pb::TxnRequest,
) -> Result<((Pieces, usize), u64), ApiError> {
    let front = pb::TxnResponse {
        header: Some(reader.member.header(view.revision())),
        ..Default::default()
    };
    let mut answer = EncodedResponse::new(PREFIX_LEN, &front);
    let mut throttle = Throttle::new(reader);
    let ranges =
        view.encode_read_txn(request, &mut answer, &mut || throttle.pause_if_saturated())?;
    let (pieces, bytes) = framed(answer);
    Ok(((pieces, ranges), bytes))
}

fn framed(answer: EncodedResponse) -> (Pieces, u64) {
    let bytes = answer.bytes();
    let pieces = prefix(bytes - PREFIX_LEN)
        .map(|prefix| answer.into_buffers(|first| first[..PREFIX_LEN].copy_from_slice(&prefix)));
    (pieces, bytes as u64)
}

/// Combines an encoded response with its memory reservation, which is released once the response is
/// sent.
pub fn into_framed(
    pieces: Pieces,
    reservation: Option<ResponseReservation>,
) -> Result<Framed, Status> {
    let reservation = reservation.map(|reservation| Box::new(reservation) as Box<dyn Send + Sync>);
    Ok(Framed::new(pieces?, reservation))
}
