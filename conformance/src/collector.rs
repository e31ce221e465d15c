//! An OpenTelemetry collector on a loopback port. It receives spans over OTLP/gRPC and keeps them.

use crate::wait;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
    trace_service_server::{TraceService, TraceServiceServer},
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::trace::v1 as otlp;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::transport::{Server, server::TcpIncoming};
use tonic::{Request, Response, Status};

/// Exporters send a batch every five seconds, and when their process stops.
const ARRIVAL_LIMIT: Duration = Duration::from_secs(60);

/// A received span. IDs are hexadecimal.
#[derive(Clone, Debug)]
pub struct Span {
    /// The ID of its trace.
    pub trace: String,
    /// Its own ID.
    pub id: String,
    /// The ID of its parent; empty for a root.
    pub parent: String,
    /// Its name.
    pub name: String,
    /// OTLP's `SpanKind`.
    pub kind: i32,
    /// Whether its status is "error".
    pub failed: bool,
    /// Start and end, in nanoseconds since 1970.
    pub nanos: Range<u64>,
    /// Its attributes.
    pub attributes: BTreeMap<String, String>,
    /// The attributes of the process that sent it, such as `service.name`.
    pub resource: BTreeMap<String, String>,
}

/// A running collector. Dropping it closes its port and its connections.
pub struct Collector {
    endpoint: String,
    exports: Arc<Exports>,
    _stop: oneshot::Sender<()>,
}

#[derive(Default)]
struct Exports(Mutex<Vec<ExportTraceServiceRequest>>);

impl Collector {
    /// Listens on a free port.
    #[must_use]
    pub fn start() -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").expect("a port is free"))
    }

    /// Serves the connections of `listener`.
    #[must_use]
    pub fn on(listener: TcpListener) -> Self {
        let endpoint = listener.local_addr().expect("it is bound").to_string();
        listener.set_nonblocking(true).expect("it is a socket");
        let exports = Arc::new(Exports::default());
        let service = TraceServiceServer::from_arc(exports.clone());
        let (stop, stopped) = oneshot::channel();
        let serve = move || async move {
            let listener = tokio::net::TcpListener::from_std(listener).expect("it is a socket");
            let server = Server::builder().add_service(service);
            tokio::select! {
                served = server.serve_with_incoming(TcpIncoming::from(listener)) => {
                    served.expect("the collector serves");
                }
                _ = stopped => {}
            }
        };
        std::thread::spawn(move || wait::block_on(serve));
        Self {
            endpoint,
            exports,
            _stop: stop,
        }
    }

    /// Host and port.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The flags that make a server export to this collector, and sample `per_million` of the
    /// calls that belong to no trace yet.
    #[must_use]
    pub fn flags(&self, per_million: u32) -> [String; 3] {
        [
            "--enable-distributed-tracing=true".to_owned(),
            format!("--distributed-tracing-address={}", self.endpoint),
            format!("--distributed-tracing-sampling-rate={per_million}"),
        ]
    }

    /// Every field of every export so far, for searching.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{:?}", self.exports.0.lock().expect("no holder panics"))
    }

    /// The spans so far, ordered by their start.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        let exports = self.exports.0.lock().expect("no holder panics");
        let mut all = Vec::new();
        for process in exports.iter().flat_map(|export| &export.resource_spans) {
            let resource = process.resource.clone().unwrap_or_default().attributes;
            let spans = process.scope_spans.iter().flat_map(|scope| &scope.spans);
            all.extend(spans.map(|span| Span::new(span, &resource)));
        }
        all.sort_by_key(|span| span.nanos.start);
        all
    }

    /// Waits for a span that `matches`.
    pub fn wait_for(&self, what: &str, matches: impl Fn(&Span) -> bool) -> Span {
        wait::until(what, ARRIVAL_LIMIT, || {
            self.spans().into_iter().find(&matches)
        })
    }

    /// The children of `parent` so far, ordered by their start.
    #[must_use]
    pub fn children(&self, parent: &Span) -> Vec<Span> {
        let mut spans = self.spans();
        spans.retain(|span| span.trace == parent.trace && span.parent == parent.id);
        spans
    }
}

#[tonic::async_trait]
impl TraceService for Exports {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.0
            .lock()
            .expect("no holder panics")
            .push(request.into_inner());
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Span {
    fn new(span: &otlp::Span, resource: &[KeyValue]) -> Self {
        let code = span.status.as_ref().map(|status| status.code());
        Self {
            trace: hex::encode(&span.trace_id),
            id: hex::encode(&span.span_id),
            parent: hex::encode(&span.parent_span_id),
            name: span.name.clone(),
            kind: span.kind,
            failed: code == Some(otlp::status::StatusCode::Error),
            nanos: span.start_time_unix_nano..span.end_time_unix_nano,
            attributes: span.attributes.iter().map(as_text).collect(),
            resource: resource.iter().map(as_text).collect(),
        }
    }
}

/// A value other than a string keeps its type in the text, as in `IntValue(5)`.
fn as_text(attribute: &KeyValue) -> (String, String) {
    let text = match attribute.value.clone().and_then(|any| any.value) {
        Some(Value::StringValue(text)) => text,
        Some(other) => format!("{other:?}"),
        None => String::new(),
    };
    (attribute.key.clone(), text)
}
