//! The spans of one sampled call. They are stored here and not in the call's futures, so that those
//! have the same size with and without tracing.

use super::{APPLIES, LOG_SYNCS, PIPELINE, is_enabled, remote_parent};
use http::HeaderMap;
use opentelemetry::{
    Context, KeyValue,
    trace::{Span as _, SpanBuilder, SpanKind, Status, TraceContextExt as _},
};
use opentelemetry_sdk::trace::SdkTracer;
use parking_lot::Mutex;
use std::{
    sync::Arc,
    time::{Instant, SystemTime},
};
use tonic::Code;

/// The names of gRPC's status codes, by number.
const CODE_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];
/// The codes that OpenTelemetry's conventions count as a failure of the server.
const SERVER_ERRORS: [Code; 6] = [
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

tokio::task_local! {
    static CURRENT: Arc<CallTrace>;
}

/// The open spans of a call.
pub struct CallTrace {
    tracer: &'static SdkTracer,
    /// The start on both clocks. All other times are monotonic, so a step of the wall clock can't
    /// distort a span.
    origin: (Instant, SystemTime),
    /// The call's own span is first, and each span is the parent of the next. Empty after the call.
    stack: Mutex<Vec<OpenSpan>>,
}

struct OpenSpan {
    context: Context,
    started: Instant,
}

impl CallTrace {
    /// Opens the span of a call to the method at `path`. `None` if the call is not sampled.
    #[cold]
    pub fn begin(path: &str, headers: &HeaderMap) -> Option<Arc<Self>> {
        let tracer = &PIPELINE.get()?.tracer;
        let (started, wall) = (Instant::now(), SystemTime::now());
        let method = path.trim_start_matches('/');
        let mut span = SpanBuilder::from_name(method.to_owned())
            .with_kind(SpanKind::Server)
            .with_start_time(wall)
            .start_with_context(tracer, &remote_parent(headers));
        if !span.is_recording() {
            return None;
        }
        span.set_attribute(KeyValue::new("rpc.system.name", "grpc"));
        span.set_attribute(KeyValue::new("rpc.method", method.to_owned()));
        let context = Context::new().with_span(span);
        Some(Arc::new(Self {
            tracer,
            origin: (started, wall),
            stack: Mutex::new(vec![OpenSpan { context, started }]),
        }))
    }

    /// Makes [`enter`] and [`entry_applied`] refer to this call while `handler` is polled.
    pub fn scope<F: Future>(self: Arc<Self>, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, handler)
    }

    /// Opens a child of the innermost open span.
    pub fn open(&self, name: &'static str, attributes: Vec<KeyValue>) {
        self.open_at(name, attributes, Instant::now());
    }

    /// Ends the innermost open span, unless that is the call's own.
    pub fn close(&self) {
        self.close_at(Instant::now());
    }

    /// Records the result and ends all open spans.
    #[cold]
    pub fn finish(&self, code: Code) {
        let stack = std::mem::take(&mut *self.stack.lock());
        if let Some(call) = stack.first() {
            let (span, name) = (call.context.span(), CODE_NAMES[code as usize]);
            span.set_attribute(KeyValue::new("rpc.response.status_code", name));
            if SERVER_ERRORS.contains(&code) {
                span.set_status(Status::error(name));
            }
        }
        let now = self.wall_time(Instant::now());
        for open in stack.iter().rev() {
            open.context.span().end_with_timestamp(now);
        }
    }

    fn open_at(&self, name: &'static str, attributes: Vec<KeyValue>, started: Instant) {
        let mut stack = self.stack.lock();
        let Some(parent) = stack.last() else { return };
        let span = SpanBuilder::from_name(name)
            .with_attributes(attributes)
            .with_start_time(self.wall_time(started))
            .start_with_context(self.tracer, &parent.context);
        let context = Context::new().with_span(span);
        stack.push(OpenSpan { context, started });
    }

    fn close_at(&self, ended: Instant) {
        let mut stack = self.stack.lock();
        if stack.len() > 1
            && let Some(open) = stack.pop()
        {
            open.context
                .span()
                .end_with_timestamp(self.wall_time(ended));
        }
    }

    fn add_entry_stages(&self, index: u64) {
        let mut start = {
            let stack = self.stack.lock();
            let Some(proposal) = stack.last() else { return };
            let index = KeyValue::new("raft.index", index.cast_signed());
            proposal.context.span().set_attribute(index);
            proposal.started
        };
        let Some((sync, apply)) = LOG_SYNCS.find(index, start).zip(APPLIES.find(index, start))
        else {
            return;
        };
        for (name, end) in [
            ("queue", sync.start),
            ("log_sync", sync.end),
            ("commit", apply.start),
            ("apply", apply.end),
        ] {
            self.open_at(name, Vec::new(), start);
            start = start.max(end);
            self.close_at(start);
        }
    }

    fn wall_time(&self, time: Instant) -> SystemTime {
        self.origin.1 + (time - self.origin.0)
    }
}

/// Ends the span of [`enter`] when it is dropped. It has no size.
#[must_use]
pub struct SpanGuard(());

/// Opens a span in the current call, if that call is sampled. The spans of a call must nest: a
/// guard ends the innermost one.
#[inline(always)]
pub fn enter(name: &'static str) -> SpanGuard {
    if is_enabled() {
        with_current(move |call| call.open(name, Vec::new()));
    }
    SpanGuard(())
}

impl Drop for SpanGuard {
    #[inline(always)]
    fn drop(&mut self) {
        if is_enabled() {
            with_current(CallTrace::close);
        }
    }
}

/// Divides the innermost span of the current call into the stages of the log entry at `index`. That
/// span must have been entered before the entry was proposed.
#[inline(always)]
pub fn entry_applied(index: u64) {
    if is_enabled() {
        with_current(move |call| call.add_entry_stages(index));
    }
}

#[cold]
#[inline(never)]
fn with_current(action: impl FnOnce(&CallTrace)) {
    // Background tasks and calls that are not sampled have no trace.
    let _ = CURRENT.try_with(|call| action(call));
}
