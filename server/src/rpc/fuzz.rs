//! Fuzz targets for the headers and the body of a call.

use super::{
    Codec, SlowCallLog, call::Call, headers, recorder::CallRecorder, request_body::RequestBody,
    router::unknown_method,
};
use crate::memory::ConnectionMemory;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::{convert::Infallible, sync::LazyLock};
use sternpost_auth::extract_credential;
use sternpost_metrics::Metrics;
use sternpost_telemetry::traces;
use tonic::{Streaming, codec::CompressionEncoding};

static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::default);

/// Size limit of a message, larger than any input.
const MESSAGE_MAX: usize = 1 << 16;

/// Parses the input as header lines, `name:value`. No header may cause a panic.
pub fn fuzz_headers(data: &[u8]) {
    let mut headers = HeaderMap::new();
    for line in data.split(|byte| *byte == b'\n') {
        let colon = line.iter().skip(1).position(|byte| *byte == b':');
        let (name, value) = line.split_at(colon.map_or(line.len(), |colon| colon + 1));
        if let Ok(name) = HeaderName::from_bytes(name)
            && let Ok(value) = HeaderValue::from_bytes(value.get(1..).unwrap_or_default())
        {
            headers.append(name, value);
        }
    }
    let path = headers.get("path").map_or(&b""[..], HeaderValue::as_bytes);
    let _ = unknown_method(&METRICS, &String::from_utf8_lossy(path));
    let method = METRICS.grpc.method(PATH).expect("a method");
    let _ = headers::count_client(&METRICS, method, &headers);
    let _ = headers::timeout(&headers);
    let _ = headers::is_gzip(&headers);
    let _ = traces::remote_parent(&headers);
    extract_credential(&headers, None, false, true);
}

const PATH: &str = "/etcdserverpb.KV/Put";

/// The first input byte selects where the body is split and whether it may be compressed. For both
/// unary and streaming calls, the decoded messages must not depend on the split.
pub fn fuzz_frames(data: &[u8]) {
    let Some((&kind, data)) = data.split_first() else {
        return;
    };
    let encoding = (kind % 2 == 1).then_some(CompressionEncoding::Gzip);
    let (first, second) = data.split_at(usize::from(kind / 2).min(data.len()));
    let whole = [data];
    let pieces = [first, second];
    for path in [PATH, "/etcdserverpb.Watch/Watch"] {
        assert_eq!(all(path, &pieces, encoding), all(path, &whole, encoding));
    }
}

/// Returns all messages in `pieces`, or `None` if a message is malformed.
fn all(path: &str, pieces: &[&[u8]], encoding: Option<CompressionEncoding>) -> Option<Vec<Bytes>> {
    let pieces: Vec<_> = pieces
        .iter()
        .filter(|piece| !piece.is_empty())
        .map(|piece| Ok::<_, Infallible>(Bytes::copy_from_slice(piece)))
        .collect();
    let method = METRICS.grpc.method(path).expect("a method").clone();
    let call = Call::new(
        CallRecorder::new(method, SlowCallLog::NEVER),
        ConnectionMemory::default(),
    );
    let body = RequestBody::new(Body::from_stream(stream::iter(pieces)), call, MESSAGE_MAX);
    let messages = Streaming::new_request(
        Codec::<(), ()>::default(),
        body,
        encoding,
        Some(MESSAGE_MAX),
    );
    let all = messages
        .map_ok(|received| received.0)
        .try_collect()
        .now_or_never();
    all.expect("the body is ready").ok()
}
