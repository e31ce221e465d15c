//! Records a call in the metrics, its trace, the audit log, the log of slow calls, and for
//! `sternpost top`.

use super::{
    slow::{MESSAGE_BYTES_MAX, SlowCall, SlowCallLog},
    spans,
};
use crate::audit::{AuditContext, describe_request};
use bytes::Bytes;
use serde_json::Value;
use std::{net::SocketAddr, sync::Arc, time::Instant};
use sternpost_auth::Credentials;
use sternpost_inspect::{
    Caller, ClientMeter,
    traffic::{Traffic, flow, request_key},
};
use sternpost_metrics::Method;
use sternpost_proto::sternpostpb::TrafficRow;
use sternpost_telemetry::traces::CallTrace;
use tonic::Code;

/// A running call. Exactly one result is recorded per call: a call that is dropped without a
/// response counts as cancelled. Metrics, audit log and slow-call warnings are all written here.
pub struct CallRecorder {
    method: Arc<Method>,
    started: Instant,
    slow: SlowCallLog,
    /// The request message, or only the beginning of a long one.
    message: Bytes,
    message_bytes: usize,
    /// The length of the only response of a unary call.
    pub reply_bytes: usize,
    /// Whether the metrics count the call as started.
    is_counted: bool,
    finished: bool,
    /// Data for the audit log, if enabled.
    audit_entry: Option<Box<AuditEntry>>,
    /// Records the call in the per-client usage statistics, if enabled.
    pub meter: Option<Arc<ClientMeter>>,
    /// The client.
    pub origin: CallSource,
    /// The spans of the call, if it is sampled.
    pub trace: Option<Arc<CallTrace>>,
}

/// Where a call comes from, and where that is counted.
#[derive(Default)]
pub struct CallSource {
    /// `None` for a Unix socket.
    pub remote: Option<SocketAddr>,
    /// The common name of the client's certificate.
    pub certificate: Option<Arc<str>>,
    /// They know the user once a permission has been checked.
    pub credentials: Option<Arc<Credentials>>,
    /// The member's observations.
    pub traffic: Option<Arc<Traffic>>,
}

/// The audit log entry, which is written when the call ends.
struct AuditEntry {
    audit_context: Arc<AuditContext>,
    what: Value,
}

impl CallRecorder {
    /// Starts the clock and counts a stream. A unary call is counted when its request has arrived.
    pub fn new(method: Arc<Method>, slow: SlowCallLog) -> Self {
        if method.streams {
            method.started.inc();
        }
        Self {
            is_counted: method.streams,
            method,
            started: Instant::now(),
            slow,
            message: Bytes::new(),
            message_bytes: 0,
            reply_bytes: 0,
            finished: false,
            audit_entry: None,
            meter: None,
            origin: CallSource::default(),
            trace: None,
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
        self.count_start();
        if let Some(audit_entry) = &mut self.audit_entry {
            audit_entry.what = describe_request(&self.method.path, message);
        }
        if let Some(meter) = &self.meter {
            meter.received(message.len());
        }
        if let Some(trace) = &self.trace {
            spans::open(trace, &self.method.path, message);
        }
        self.message_bytes = message.len();
        self.message = match message.len() {
            ..=MESSAGE_BYTES_MAX => message.clone(),
            _ => Bytes::copy_from_slice(&message[..MESSAGE_BYTES_MAX]),
        };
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
        // `api/traffic.rs` counts the events of watches, each under its own prefix.
        if self.traffic().is_some() && self.method_name() != "Watch" {
            self.observe(|| TrafficRow {
                sent_bytes: bytes,
                ..TrafficRow::default()
            });
        }
    }

    /// The row of a call that has no response yet. The calls of `top` itself have none.
    pub fn waiting_row(&self) -> Option<TrafficRow> {
        let counts = TrafficRow {
            waiting: 1,
            slowest_micros: self.started.elapsed().as_micros() as u64,
            ..TrafficRow::default()
        };
        let is_shown = self.traffic().is_some() && self.method_name() != "Traffic";
        is_shown.then(|| flow(&self.caller(), self.method_name(), self.key(), counts))
    }

    /// Records the result. Further calls have no effect.
    pub fn finish(&mut self, code: Code) {
        if std::mem::replace(&mut self.finished, true) {
            return;
        }
        self.count_result(code);
        let has_failed = !matches!(code, Code::Ok | Code::Cancelled);
        if let Some(meter) = self.meter.as_ref().filter(|_| has_failed) {
            meter.failed();
        }
        if let Some(trace) = &self.trace {
            trace.finish(code);
        }
        let took = self.started.elapsed();
        if let Some(audit_entry) = self.audit_entry.take() {
            audit_entry
                .audit_context
                .write_line(audit_entry.what, code, Some(took));
        }
        if let Some(handling) = self.method.handling.as_ref().filter(|_| self.is_counted) {
            handling.observe(took.as_secs_f64());
        }
        let micros = u64::from(!self.method.streams) * took.as_micros() as u64;
        self.observe(|| TrafficRow {
            requests: 1,
            errors: has_failed.into(),
            received_bytes: self.message_bytes as u64,
            micros,
            slowest_micros: micros,
            ..TrafficRow::default()
        });
        let call = SlowCall {
            method: &self.method,
            message: &self.message,
            request_bytes: self.message_bytes,
            response_bytes: self.reply_bytes,
            remote: self.origin.remote,
        };
        self.slow.check(call, code, took);
    }

    fn observe(&self, counts: impl FnOnce() -> TrafficRow) {
        if let Some(traffic) = self.traffic() {
            traffic.record(&self.caller(), self.method_name(), self.key(), counts());
        }
    }

    fn traffic(&self) -> Option<&Traffic> {
        self.origin.traffic.as_deref().filter(|it| it.is_observed())
    }

    fn caller(&self) -> Caller {
        let credentials = self.origin.credentials.as_ref();
        Caller {
            user: credentials.and_then(|it| it.resolved_user().cloned()),
            certificate: self.origin.certificate.clone(),
            address: self.origin.remote.map(|it| it.ip()),
        }
    }

    fn method_name(&self) -> &str {
        self.method.path.rsplit('/').next().unwrap_or_default()
    }

    fn key(&self) -> &[u8] {
        request_key(self.method_name(), &self.message).unwrap_or_default()
    }

    fn count_start(&mut self) {
        if !std::mem::replace(&mut self.is_counted, true) {
            self.method.started.inc();
        }
    }

    fn count_result(&mut self, code: Code) {
        // grpc-go refuses an oversized unary request before etcd counts the call.
        if !self.is_counted && code == Code::ResourceExhausted {
            return;
        }
        self.count_start();
        self.method.handled[code as usize].inc();
        if !self.method.streams {
            // As in grpc-go, even a failed unary call counts as one sent message.
            self.method.sent.inc();
        }
    }
}

impl Drop for CallRecorder {
    fn drop(&mut self) {
        self.finish(Code::Cancelled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_metrics::Metrics;

    #[test]
    fn an_oversized_unary_request_is_not_counted() {
        let metrics = Metrics::default();
        let method = metrics.grpc.method("/etcdserverpb.KV/Put").unwrap();
        CallRecorder::new(method.clone(), SlowCallLog::NEVER).finish(Code::ResourceExhausted);
        let mut no_space = CallRecorder::new(method.clone(), SlowCallLog::NEVER);
        no_space.record_request(&Bytes::new());
        no_space.finish(Code::ResourceExhausted);
        let handled = &method.handled[Code::ResourceExhausted as usize];
        assert_eq!((method.started.get(), handled.get()), (1, 1));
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
}
