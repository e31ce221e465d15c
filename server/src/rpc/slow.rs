//! Warnings about slow calls. They use etcd's log texts, because operators search for those.

use super::is_read_only;
use crate::audit::{describe_head, describe_request};
use bytes::Bytes;
use prost::Message as _;
use std::{net::SocketAddr, time::Duration};
use sternpost_metrics::Method;
use sternpost_proto::etcdserverpb::TxnRequest;
use tonic::Code;

/// Of a longer request message, only this much is kept for the warning. That includes its first key.
pub const MESSAGE_BYTES_MAX: usize = 1 << 10;

/// Thresholds above which a call is logged as slow.
#[derive(Clone, Copy, Debug)]
pub struct SlowCallLog {
    /// For all unary calls (`--warning-unary-request-duration`).
    pub call: Duration,
    /// For reads (`--warning-apply-duration`).
    pub read: Duration,
}

/// The call that a warning is about.
#[derive(Clone, Copy)]
pub struct SlowCall<'a> {
    /// Its method.
    pub method: &'a Method,
    /// Its request, or the beginning of a long one.
    pub message: &'a Bytes,
    /// The length of the whole request.
    pub request_bytes: usize,
    /// The length of the response.
    pub response_bytes: usize,
    /// The client's address, unless it uses a Unix socket.
    pub remote: Option<SocketAddr>,
}

impl SlowCallLog {
    /// Logs nothing.
    #[cfg(test)]
    pub const NEVER: Self = Self {
        call: Duration::MAX,
        read: Duration::MAX,
    };

    /// Logs a call that took too long.
    pub fn check(&self, call: SlowCall<'_>, code: Code, took: Duration) {
        if !call.method.streams && (took > self.read || took > self.call) {
            self.log(call, code, took);
        }
    }

    #[cold]
    fn log(&self, call: SlowCall<'_>, code: Code, took: Duration) {
        let SlowCall {
            method,
            message,
            request_bytes,
            response_bytes,
            remote,
        } = call;
        let remote = remote.map(tracing::field::display);
        let whole = (message.len() == request_bytes).then_some(message);
        let request = match whole {
            Some(message) => describe_request(&method.path, message),
            None => describe_head(&method.path, message),
        };
        if let Some(prefix) = read(&method.path, whole)
            && took > self.read
        {
            method.slow_reads.inc();
            tracing::warn!(
                took = ?took,
                "expected-duration" = ?self.read,
                prefix,
                remote,
                request = %request,
                "request size" = request_bytes,
                "response size" = response_bytes,
                "apply request took too long"
            );
        }
        if took > self.call {
            tracing::warn!(
                "time spent" = ?took,
                remote,
                "response type" = method.path,
                code = ?code,
                "expected-duration" = ?self.call,
                "request size" = request_bytes,
                "response size" = response_bytes,
                "request content" = %request,
                "request stats"
            );
        }
    }
}

/// The `prefix` field of etcd's warning about a slow read; `None` for other calls.
fn read(path: &str, message: Option<&Bytes>) -> Option<&'static str> {
    match path {
        "/etcdserverpb.KV/Range" => Some("read-only range "),
        "/etcdserverpb.KV/Txn" => {
            let message = message.filter(|it| !it.is_empty())?;
            let txn = TxnRequest::decode(message.clone()).ok()?;
            is_read_only(&txn).then_some("read-only txn ")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_metrics::Metrics;
    use sternpost_proto::etcdserverpb::{
        DeleteRangeRequest, RangeRequest, RequestOp, request_op::Request,
    };

    fn txn(request: Request) -> Bytes {
        let operation = RequestOp {
            request: Some(request),
        };
        let txn = TxnRequest {
            success: vec![operation],
            ..Default::default()
        };
        txn.encode_to_vec().into()
    }

    #[test]
    fn reads_that_took_too_long_are_counted() {
        let metrics = Metrics::default();
        let slow = SlowCallLog {
            read: Duration::from_millis(100),
            ..SlowCallLog::NEVER
        };
        let check = |path, message: &Bytes, millis| {
            let method = metrics.grpc.method(path).unwrap();
            slow.check(
                SlowCall {
                    method,
                    message,
                    request_bytes: message.len(),
                    response_bytes: 0,
                    remote: None,
                },
                Code::Ok,
                Duration::from_millis(millis),
            );
            metrics.server.slow_apply.get()
        };
        let (range, kv) = (RangeRequest::default(), "/etcdserverpb.KV/Txn");
        assert_eq!(check("/etcdserverpb.KV/Range", &Bytes::new(), 100), 0);
        assert_eq!(check("/etcdserverpb.KV/Range", &Bytes::new(), 101), 1);
        assert_eq!(check("/etcdserverpb.KV/Put", &Bytes::new(), 101), 1);
        assert_eq!(check(kv, &txn(Request::RequestRange(range)), 101), 2);
        let delete = Request::RequestDeleteRange(DeleteRangeRequest::default());
        assert_eq!(check(kv, &txn(delete), 101), 2);
    }
}
