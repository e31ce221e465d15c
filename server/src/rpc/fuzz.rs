//! Fuzz targets for the headers and the body of a call.

use super::{
    body::RequestBody,
    call,
    methods::Methods,
    requests::{self, Requests},
};
use crate::memory::ConnectionMemory;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt as _, future::poll_fn, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::{convert::Infallible, sync::LazyLock};
use sternpost_auth::extract_credential;
use sternpost_metrics::Metrics;
use tonic::codec::CompressionEncoding;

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
    let _ = Methods::new(&METRICS).find(&String::from_utf8_lossy(path));
    let method = METRICS.grpc.method(PATH).expect("a method");
    let _ = call::count_client(&METRICS, method, &headers);
    let _ = call::timeout(&headers);
    let _ = requests::encoding(&headers);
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
    assert_eq!(only(&pieces, encoding), only(&whole, encoding));
    assert_eq!(all(&pieces, encoding), all(&whole, encoding));
}

fn body(pieces: &[&[u8]]) -> RequestBody<Body> {
    let pieces: Vec<_> = pieces
        .iter()
        .filter(|piece| !piece.is_empty())
        .map(|piece| Ok::<_, Infallible>(Bytes::copy_from_slice(piece)))
        .collect();
    let method = METRICS.grpc.method(PATH).expect("a method").clone();
    RequestBody::new(
        Body::from_stream(stream::iter(pieces)),
        method,
        MESSAGE_MAX,
        ConnectionMemory::default().charge(0),
    )
}

fn only(pieces: &[&[u8]], encoding: Option<CompressionEncoding>) -> Result<Bytes, String> {
    let mut body = body(pieces);
    let only = requests::read_message(&mut body, encoding, MESSAGE_MAX).now_or_never();
    only.expect("the body is ready")
        .map_err(|status| status.message().to_owned())
}

/// Returns all messages in `pieces`, or `None` if a message is malformed.
fn all(pieces: &[&[u8]], encoding: Option<CompressionEncoding>) -> Option<Vec<Bytes>> {
    let requests = Requests {
        body: Body::new(body(pieces)),
        encoding,
        bytes_max: MESSAGE_MAX,
        needs_leader: false,
    };
    let mut messages = requests.messages();
    let mut all = Vec::new();
    loop {
        while let Some(message) = messages.next().ok()? {
            all.push(message);
        }
        let more = poll_fn(|cx| messages.poll_more(cx)).now_or_never();
        match more.expect("the body is ready") {
            Some(more) => more.ok()?,
            None => return Some(all),
        }
    }
}
