//! Bookkeeping of a call, from its headers to its end: deadline, client version, metrics, audit log
//! and slow calls.

use super::{
    framed::PREFIX_LEN,
    slow::{MESSAGE_BYTES_MAX, SlowCallLog},
};
use crate::{
    audit::{AuditContext, describe_request},
    error::ApiError,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use serde_json::Value;
use std::{
    str,
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_inspect::ClientMeter;
use sternpost_metrics::{Method, Metrics};
use tonic::{Code, Status};

/// A running call. Exactly one result is recorded per call: a call that is dropped without a
/// response counts as cancelled. Metrics, audit log and slow-call warnings are all written here.
pub struct CallRecorder {
    method: Arc<Method>,
    started: Instant,
    slow: SlowCallLog,
    /// The request message, kept for the slow-call warning. Only a short message is kept.
    message: Bytes,
    finished: bool,
    /// Data for the audit log, if enabled.
    audit_entry: Option<Box<AuditEntry>>,
    /// Records the call in the per-client usage statistics, if enabled.
    pub meter: Option<Arc<ClientMeter>>,
}

/// The audit log entry, which is written when the call ends.
struct AuditEntry {
    audit_context: Arc<AuditContext>,
    what: Value,
}

impl CallRecorder {
    /// Starts the clock and counts the call.
    pub fn new(method: Arc<Method>, slow: SlowCallLog) -> Self {
        method.started.inc();
        Self {
            method,
            started: Instant::now(),
            slow,
            message: Bytes::new(),
            finished: false,
            audit_entry: None,
            meter: None,
        }
    }

    /// Enables the audit log entry of this call, if there is an audit log.
    pub fn set_audit(&mut self, audit_context: Option<&Arc<AuditContext>>) {
        self.audit_entry = audit_context.map(|audit_context| {
            Box::new(AuditEntry {
                audit_context: audit_context.clone(),
                what: Value::Null,
            })
        });
    }

    /// Records the request message.
    pub fn record_request(&mut self, message: &Bytes) {
        if let Some(audit_entry) = &mut self.audit_entry {
            audit_entry.what = describe_request(&self.method.path, message);
        }
        if let Some(meter) = &self.meter {
            meter.received(message.len());
        }
        if message.len() <= MESSAGE_BYTES_MAX {
            self.message = message.clone();
        }
    }

    /// Properties and metrics of the method.
    pub fn method(&self) -> &Arc<Method> {
        &self.method
    }

    /// Records the size of response messages.
    pub fn record_sent(&self, bytes: u64) {
        self.method.sent_bytes.inc_by(bytes);
        if let Some(meter) = &self.meter {
            meter.sent(bytes);
        }
    }

    /// Records success, with a single response frame of this size.
    pub fn finish_ok(&mut self, frame_bytes: usize) {
        self.record_sent(frame_bytes.saturating_sub(PREFIX_LEN) as u64);
        self.finish(Code::Ok);
    }

    /// Records the result. Further calls have no effect.
    pub fn finish(&mut self, code: Code) {
        if std::mem::replace(&mut self.finished, true) {
            return;
        }
        self.method.handled[code as usize].inc();
        if let Some(meter) = &self.meter
            && !matches!(code, Code::Ok | Code::Cancelled)
        {
            meter.failed();
        }
        if !self.method.streams {
            // As in grpc-go, even a failed unary call counts as one sent message.
            self.method.sent.inc();
        }
        let took = self.started.elapsed();
        if let Some(audit_entry) = self.audit_entry.take() {
            audit_entry
                .audit_context
                .write_line(audit_entry.what, code, Some(took));
        }
        if let Some(handling) = &self.method.handling {
            handling.observe(took.as_secs_f64());
        }
        self.slow.check(&self.method, &self.message, code, took);
    }
}

impl Drop for CallRecorder {
    fn drop(&mut self) {
        self.finish(Code::Cancelled);
    }
}

/// The first value of a header. A call has so few headers that comparing their names is faster than
/// `HeaderMap::get`, which validates and hashes `name`.
pub fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h HeaderValue> {
    let found = headers.iter().find(|(given, _)| given.as_str() == name);
    found.map(|(_, value)| value)
}

/// Counts a call by its client's API version. Rejects a version that isn't valid UTF-8.
pub fn count_client(metrics: &Metrics, method: &Method, headers: &HeaderMap) -> Result<(), Status> {
    let version =
        match header(headers, "client-api-version").map(|value| str::from_utf8(value.as_bytes())) {
            None => None,
            Some(Ok(version)) => Some(version),
            Some(Err(_)) => return Err(ApiError::InvalidClientAPIVersion.into()),
        };
    metrics
        .server
        .client_requests
        .count(method.streams, version);
    Ok(())
}

/// Whether a learner serves this method. A learner serves `Range` only if the read is serializable,
/// but that condition is checked later, when the read is executed.
pub fn is_for_learners(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.Maintenance/Status"
            | "/etcdserverpb.Maintenance/Snapshot"
            | "/etcdserverpb.KV/Range"
            | "/sternpostpb.Inspect/Report"
    )
}

/// Whether the client wants an error while there is no leader (`WithRequireLeader` in Go).
pub fn wants_leader(headers: &HeaderMap) -> bool {
    header(headers, "hasleader").is_some_and(|value| value == "true")
}

/// The timeout in the header `grpc-timeout`: up to eight digits and a unit.
pub fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = header(headers, "grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 {
        return None;
    }
    let amount: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(amount * 3600),
        "M" => Duration::from_secs(amount * 60),
        "S" => Duration::from_secs(amount),
        "m" => Duration::from_millis(amount),
        "u" => Duration::from_micros(amount),
        "n" => Duration::from_nanos(amount),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &[u8]) -> HeaderMap {
        HeaderMap::from_iter([(
            http::HeaderName::from_static(name),
            http::HeaderValue::from_bytes(value).unwrap(),
        )])
    }

    #[test]
    fn timeouts_have_units() {
        let of = |text: &str| timeout(&headers("grpc-timeout", text.as_bytes()));
        assert_eq!(of("5S"), Some(Duration::from_secs(5)));
        assert_eq!(of("4999989u"), Some(Duration::from_micros(4_999_989)));
        assert_eq!(
            of("99999999H"),
            Some(Duration::from_secs(99_999_999 * 3600))
        );
        for bad in ["", "S", "5", "5s", "-1S", "999999999S", "1é"] {
            assert_eq!(of(bad), None, "{bad}");
        }
    }

    #[test]
    fn dropped_call_counts_as_cancelled() {
        let metrics = Metrics::default();
        let method = metrics.grpc.method("/etcdserverpb.KV/Put").unwrap();
        drop(CallRecorder::new(method.clone(), SlowCallLog::NEVER));
        let mut done = CallRecorder::new(method.clone(), SlowCallLog::NEVER);
        done.finish(Code::Ok);
        drop(done);
        let counts = [Code::Ok, Code::Cancelled].map(|code| method.handled[code as usize].get());
        assert_eq!((method.started.get(), counts), (2, [1, 1]));
    }

    #[test]
    fn client_version_must_be_utf8() {
        let metrics = Metrics::default();
        let method = metrics.grpc.method("/etcdserverpb.KV/Put").unwrap();
        assert!(count_client(&metrics, method, &headers("client-api-version", b"3.7")).is_ok());
        assert!(count_client(&metrics, method, &headers("client-api-version", b"3.\xff")).is_err());
    }
}
