//! Encodes range responses directly from the stored rows. Creating a protobuf
//! message for each row first would cost more than reading the row.

use crate::{
    mvcc::{
        range::{RangeTail, Sink},
        visit::Version,
    },
    schema::varint::VARINT_BYTES_MAX,
};
use bytes::{BufMut as _, Bytes, BytesMut};
use prost::{
    Message,
    encoding::{encode_varint, encoded_len_varint},
};
use std::ops::ControlFlow;
use sternpost_proto::etcdserverpb as pb;

/// The size of the first buffer. Most responses are small.
const FIRST_BUFFER_BYTES: usize = 1 << 10;
/// The maximum size of a buffer. Larger buffers waste memory, and smaller ones are slower.
const BUFFER_BYTES_MAX: usize = 256 << 10;
/// A read reports its memory each time that it has grown by this much.
const REPORT_STEP_BYTES: usize = 256 << 10;
/// A range response inside a transaction is copied if it is at most this large.
/// For a larger response, its buffers are appended without copying.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// The wire type of length-delimited fields.
const LENGTH_DELIMITED: u32 = 2;
/// The protobuf numbers of the fields that are encoded by hand.
const KVS: u32 = 2;
const RESPONSES: u32 = 3;
const RESPONSE_RANGE: u32 = 1;
const LEASE_KEYS: u32 = 5;

/// Called with the memory of a long read while it grows. After any answer but [`Growth::Keep`], the
/// response is incomplete and must be discarded.
pub type Grow<'a> = dyn FnMut(usize) -> Growth + 'a;

/// How a long read goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// It builds its response.
    Keep,
    /// It only counts the bytes of its response. A read that has to sort stops instead.
    Measure,
    /// It ends.
    Stop,
}

impl Growth {
    /// Measures a response until it is larger than `bytes_max`.
    pub fn measure_up_to(bytes_max: usize, bytes: usize) -> Self {
        if bytes > bytes_max {
            Self::Stop
        } else {
            Self::Measure
        }
    }
}

/// An encoded message, in several buffers.
#[derive(Debug, Default)]
pub struct EncodedResponse {
    buffers: Vec<Bytes>,
    /// The current buffer. It is never reallocated.
    open: BytesMut,
    /// The total size of `buffers`, including those that were dropped while measuring.
    closed_bytes: usize,
    reported_bytes: usize,
}

impl EncodedResponse {
    /// Creates a response that starts with the encoded `fields`.
    pub fn new(fields: &impl Message) -> Self {
        let mut answer = Self::default();
        answer.put_message(fields);
        answer
    }

    /// The size so far.
    pub fn bytes(&self) -> usize {
        self.closed_bytes + self.open.len()
    }

    /// Returns all buffers.
    pub fn into_buffers(mut self) -> Vec<Bytes> {
        if !self.open.is_empty() {
            self.buffers.push(self.open.freeze());
        }
        self.buffers
    }

    /// Reports the size of this response plus `other_bytes` to `grow`, if that sum has grown enough.
    pub(crate) fn report(&mut self, other_bytes: usize, grow: &mut Grow<'_>) -> Growth {
        let bytes = self.bytes() + other_bytes;
        if bytes < self.reported_bytes + REPORT_STEP_BYTES {
            return Growth::Keep;
        }
        self.reported_bytes = bytes;
        let growth = grow(bytes);
        if growth != Growth::Keep {
            self.buffers.clear();
        }
        growth
    }

    /// Appends the fields of a message.
    pub(crate) fn put_message(&mut self, message: &impl Message) {
        let buffer = self.reserve(message.encoded_len());
        message
            .encode(buffer)
            .expect("the buffer has enough capacity");
    }

    /// Appends a key of a `LeaseTimeToLiveResponse`.
    pub(crate) fn put_lease_key(&mut self, key: &[u8]) {
        put_bytes(self.reserve(field_len(key.len())), LEASE_KEYS, key);
    }

    /// Appends a range response as one operation of a transaction response.
    pub(crate) fn put_operation(&mut self, mut range: EncodedResponse) {
        let inner = 1 + encoded_len_varint(range.bytes() as u64) + range.bytes();
        let buffer = self.reserve(2 * (1 + VARINT_BYTES_MAX));
        put_head(buffer, RESPONSES, inner);
        put_head(buffer, RESPONSE_RANGE, range.bytes());
        range.close();
        if range.closed_bytes <= COPIED_BYTES_MAX {
            for piece in range.buffers {
                self.reserve(piece.len()).put_slice(&piece);
            }
            return;
        }
        self.close();
        self.closed_bytes += range.closed_bytes;
        self.buffers.append(&mut range.buffers);
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            self.closed_bytes += self.open.len();
            self.buffers.push(self.open.split().freeze());
        }
    }

    /// Returns a buffer with space for `bytes` more bytes.
    fn reserve(&mut self, bytes: usize) -> &mut BytesMut {
        if self.open.capacity() - self.open.len() < bytes {
            self.close();
            let piece = (4 * self.closed_bytes).clamp(FIRST_BUFFER_BYTES, BUFFER_BYTES_MAX);
            // The next rows are likely to have the same size, and then leave no space unused.
            self.open = BytesMut::with_capacity((piece - piece % bytes).max(bytes));
        }
        &mut self.open
    }
}

impl Sink for EncodedResponse {
    fn push(&mut self, version: Version<'_>) {
        let length = kv_len(&version);
        let buffer = self.reserve(1 + VARINT_BYTES_MAX + length);
        put_head(buffer, KVS, length);
        put_bytes(buffer, 1, version.key);
        for (field, number) in numbers(&version) {
            put_number(buffer, field, number);
        }
        put_bytes(buffer, 5, version.value);
        put_number(buffer, 6, version.header.lease);
    }
}

/// A response that reports its growth.
pub(crate) struct GrowingSink<'a, 'g> {
    pub answer: &'a mut EncodedResponse,
    pub grow: &'a mut Grow<'g>,
}

impl Sink for GrowingSink<'_, '_> {
    fn push(&mut self, version: Version<'_>) {
        self.answer.push(version);
    }

    fn proceed(&mut self, sorting_bytes: usize) -> ControlFlow<()> {
        match self.answer.report(sorting_bytes, self.grow) {
            Growth::Keep => ControlFlow::Continue(()),
            Growth::Measure if sorting_bytes == 0 => ControlFlow::Continue(()),
            Growth::Measure | Growth::Stop => ControlFlow::Break(()),
        }
    }
}

/// The fields of a range response that follow the keys.
pub(crate) fn tail(found: RangeTail) -> pb::RangeResponse {
    pb::RangeResponse {
        more: found.more,
        count: found.count,
        ..Default::default()
    }
}

/// The fields of a `KeyValue` between its key and its value.
fn numbers(Version { header, .. }: &Version<'_>) -> [(u32, i64); 3] {
    [
        (2, header.create_revision),
        (3, header.modified.main),
        (4, header.version),
    ]
}

/// The length of an encoded `KeyValue`.
pub(super) fn kv_len(version: &Version<'_>) -> usize {
    let numbers: usize = numbers(version).iter().map(|it| number_len(it.1)).sum();
    bytes_len(version.key) + numbers + bytes_len(version.value) + number_len(version.header.lease)
}

/// The length of a field whose content has this length.
pub(super) fn field_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn bytes_len(bytes: &[u8]) -> usize {
    match bytes.len() {
        0 => 0,
        length => field_len(length),
    }
}

fn number_len(number: i64) -> usize {
    match number {
        0 => 0,
        number => 1 + encoded_len_varint(number as u64),
    }
}

fn put_head(out: &mut BytesMut, field: u32, length: usize) {
    out.put_u8((field << 3 | LENGTH_DELIMITED) as u8);
    encode_varint(length as u64, out);
}

fn put_bytes(out: &mut BytesMut, field: u32, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_head(out, field, bytes.len());
        out.put_slice(bytes);
    }
}

fn put_number(out: &mut BytesMut, field: u32, number: i64) {
    if number != 0 {
        out.put_u8((field << 3) as u8);
        encode_varint(number as u64, out);
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use sternpost_proto::mvccpb::KeyValue;

    fn kv(value_bytes: usize) -> KeyValue {
        KeyValue {
            key: Bytes::from_static(b"k"),
            value: vec![7; value_bytes].into(),
            ..Default::default()
        }
    }

    fn range(value_bytes: usize) -> pb::RangeResponse {
        pb::RangeResponse {
            kvs: vec![kv(value_bytes)],
            ..Default::default()
        }
    }

    fn with_prefix(prefix: usize) -> EncodedResponse {
        let mut answer = EncodedResponse::default();
        answer.reserve(1).put_bytes(0, prefix);
        answer
    }

    #[test]
    fn only_large_ranges_of_a_transaction_keep_their_own_buffers() {
        for (value_bytes, is_copied) in [(100, true), (10_000, false)] {
            let mut answer = with_prefix(0);
            let mut expected = pb::TxnResponse::default();
            for range in [range(10), range(value_bytes), range(20)] {
                answer.put_operation(EncodedResponse::new(&range));
                let response = Some(pb::response_op::Response::ResponseRange(range));
                expected.responses.push(pb::ResponseOp { response });
            }
            assert_eq!(answer.bytes(), expected.encoded_len());
            let buffers = answer.into_buffers();
            assert_eq!(buffers.concat(), expected.encode_to_vec());
            assert_eq!(buffers.len(), if is_copied { 1 } else { 3 });
        }
    }

    #[test]
    fn an_almost_full_buffer_does_not_grow() {
        let appends: [fn(&mut EncodedResponse); 2] = [
            |answer| answer.push(Version::of(&kv(10))),
            |answer| answer.put_operation(EncodedResponse::new(&range(10))),
        ];
        for append in appends {
            for free in 0..40 {
                let mut answer = with_prefix(FIRST_BUFFER_BYTES - free);
                append(&mut answer);
                let first = answer.into_buffers()[0].len();
                assert!(first <= FIRST_BUFFER_BYTES, "{free} bytes were free");
            }
        }
    }

    #[test]
    fn a_long_response_fills_its_buffers() {
        let kv = kv(10_000);
        let mut answer = with_prefix(0);
        for _ in 0..100 {
            answer.push(Version::of(&kv));
        }
        let largest = answer.buffers.iter().map(Bytes::len).max().unwrap();
        let unused = BUFFER_BYTES_MAX - largest;
        assert!(unused < 2 * kv.encoded_len(), "{unused} bytes are unused");
    }

    #[test]
    fn a_long_read_is_kept_measured_or_stopped() {
        let mut store = crate::fixture::Store::memory();
        for number in 0..40 {
            store.put(&format!("k{number:02}"), &"v".repeat(100_000));
        }
        let all = crate::fixture::range_request("k", "l");
        // Returns the size of the response, the bytes that it holds, and the largest report.
        let read = |request: &pb::RangeRequest, growth| {
            let (mut answer, mut reported) = (EncodedResponse::default(), 0);
            let mut grow = |bytes| {
                reported = bytes;
                growth
            };
            store
                .view()
                .encode_range(request, &mut answer, &mut grow)
                .unwrap();
            (
                answer.bytes(),
                answer.into_buffers().concat().len(),
                reported,
            )
        };
        let (size, held, reported) = read(&all, Growth::Keep);
        assert!(size > 4_000_000 && held == size && size - reported < REPORT_STEP_BYTES);
        let (measured, held, _) = read(&all, Growth::Measure);
        assert!(measured == size && held < 2 * REPORT_STEP_BYTES);
        assert!(read(&all, Growth::Stop).0 < 2 * REPORT_STEP_BYTES);
        let sorted = pb::RangeRequest {
            sort_order: 2,
            ..all
        };
        assert!(read(&sorted, Growth::Keep).2 > size * 3 / 2);
        assert!(read(&sorted, Growth::Measure).2 < 2 * REPORT_STEP_BYTES);
        let last = pb::RangeRequest { limit: 1, ..sorted };
        assert!(read(&last, Growth::Keep).2 < size / 2);
        assert_eq!(store.view().range(&last).unwrap().kvs[0].key, "k39");
    }
}
