//! `grpc_server_*`, and the network metrics of client connections.

use super::{
    build::{Buckets, Builder},
    families::families,
};
use prometheus::{Histogram, IntCounter, IntCounterVec};
use prost::Message as _;
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

/// The labels of the gRPC status codes, by number.
pub const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The metrics of an RPC method.
pub struct Method {
    /// `/package.Service/Method`.
    pub path: String,
    /// Whether the client or the server streams.
    pub streams: bool,
    /// Whether the client streams.
    pub client_streams: bool,
    /// Whether a call can stay open indefinitely, until the client or the server ends it.
    pub is_endless: bool,
    /// Started calls.
    pub started: IntCounter,
    /// Completed calls, by status code.
    pub handled: [IntCounter; CODES.len()],
    /// Messages received.
    pub received: IntCounter,
    /// Messages sent.
    pub sent: IntCounter,
    /// Duration of calls; only with `--metrics=extensive`.
    pub handling: Option<Histogram>,
    /// Received bytes of gRPC messages, shared by all methods.
    pub received_bytes: IntCounter,
    /// Sent bytes of gRPC messages, shared by all methods.
    pub sent_bytes: IntCounter,
    /// `etcd_server_slow_apply_total`, shared by all methods. Slow reads are counted in it, along
    /// with slow applies.
    pub slow_reads: IntCounter,
}

/// The metrics of all methods, by path.
pub struct Grpc {
    methods: HashMap<String, Arc<Method>>,
    services: HashSet<String>,
}

impl Grpc {
    /// The metrics of a method, by its path `/package.Service/Method`.
    pub fn method(&self, path: &str) -> Option<&Arc<Method>> {
        self.methods.get(path)
    }

    /// The paths of all methods.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.methods.keys().map(String::as_str)
    }

    /// Whether the service `package.Service` exists.
    pub fn has_service(&self, service: &str) -> bool {
        self.services.contains(service)
    }

    pub(super) fn new(
        add: &Builder<'_>,
        network: &Network,
        slow_reads: &IntCounter,
        extensive: bool,
    ) -> Self {
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let started = add.counters("grpc_server_started_total", "RPCs started.", &labels);
        let received = add.counters(
            "grpc_server_msg_received_total",
            "Messages received.",
            &labels,
        );
        let sent = add.counters("grpc_server_msg_sent_total", "Messages sent.", &labels);
        let handled = add.counters(
            "grpc_server_handled_total",
            "Completed RPCs, by status code.",
            &["grpc_type", "grpc_service", "grpc_method", "grpc_code"],
        );
        let handling = extensive.then(|| {
            add.histograms(
                "grpc_server_handling_seconds",
                "Duration of an RPC.",
                &labels,
                Buckets::Default,
            )
        });
        let known = known_methods();
        let services = known.iter().map(|(service, ..)| service.clone()).collect();
        let methods = known
            .into_iter()
            .map(|(service, name, kind)| {
                let values = [kind, service.as_str(), name.as_str()];
                let series = |family: &IntCounterVec| family.with_label_values(&values);
                let path = format!("/{service}/{name}");
                let method = Method {
                    started: series(&started),
                    handled: CODES
                        .map(|code| handled.with_label_values(&[kind, &service, &name, code])),
                    received: series(&received),
                    sent: series(&sent),
                    handling: handling
                        .as_ref()
                        .map(|family| family.with_label_values(&values)),
                    streams: kind != "unary",
                    client_streams: matches!(kind, "client_stream" | "bidi_stream"),
                    is_endless: kind == "bidi_stream" || BLOCKING_METHODS.contains(&path.as_str()),
                    received_bytes: network.client_received_bytes.clone(),
                    sent_bytes: network.client_sent_bytes.clone(),
                    slow_reads: slow_reads.clone(),
                    path: path.clone(),
                };
                (path, Arc::new(method))
            })
            .collect();
        Self { methods, services }
    }
}

/// Methods that wait for other clients. Like bidirectional streams, their calls can last forever.
const BLOCKING_METHODS: [&str; 3] = [
    "/v3lockpb.Lock/Lock",
    "/v3electionpb.Election/Campaign",
    "/v3electionpb.Election/Observe",
];

/// The protobuf package of the RPCs between members.
const PEERS: &str = "sternpost.internal";

/// Service, method and type of every client RPC, including the health service.
fn known_methods() -> Vec<(String, String, &'static str)> {
    let files = prost_types::FileDescriptorSet::decode(sternpost_proto::DESCRIPTORS)
        .expect("the built-in descriptors are valid");
    let mut methods = Vec::new();
    let clients = files.file.iter().filter(|file| file.package() != PEERS);
    for file in clients {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            for method in &service.method {
                let kind = match (method.client_streaming(), method.server_streaming()) {
                    (false, false) => "unary",
                    (true, false) => "client_stream",
                    (false, true) => "server_stream",
                    (true, true) => "bidi_stream",
                };
                methods.push((name.clone(), method.name().to_owned(), kind));
            }
        }
    }
    for (method, kind) in [
        ("Check", "unary"),
        ("List", "unary"),
        ("Watch", "server_stream"),
    ] {
        methods.push(("grpc.health.v1.Health".to_owned(), method.to_owned(), kind));
    }
    methods
}

families! {
    /// `etcd_network_*` of client connections.
    Network {
        /// Received bytes of gRPC messages.
        client_received_bytes: counter("etcd_network_client_grpc_received_bytes_total");
        /// Sent bytes of gRPC messages.
        client_sent_bytes: counter("etcd_network_client_grpc_sent_bytes_total");
        /// Failed streams, by direction (receive, send) and API (watch, lease-keepalive).
        stream_failures: counters("etcd_network_server_stream_failures_total", &["Type", "API"]);
    }
}
