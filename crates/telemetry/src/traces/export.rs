//! Sends batches of spans to the collector.
//!
//! The SDK calls the exporter on a thread of its own, and drops new spans while its queue is full,
//! so no request waits for the collector. A failed export discards the connection together with its
//! runtime, which frees all data that was still waiting to be sent.

use http::uri::Authority;
use opentelemetry_otlp::WithTonicConfig as _;
use opentelemetry_sdk::{
    Resource,
    error::{OTelSdkError, OTelSdkResult},
    trace::{SpanData, SpanExporter},
};
use parking_lot::Mutex;
use std::{
    env,
    error::Error,
    time::{Duration, Instant},
};
use tokio::runtime::{Builder, Runtime};
use tonic::transport::Endpoint;

/// The limit for one batch, including connecting and retries. It is OTLP's default.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time between two warnings about failed exports.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// These variables ask for TLS. Spans must then not be sent in plain text.
const TLS_VARIABLES: [&str; 4] = [
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE",
];

#[derive(Debug)]
pub struct Exporter {
    endpoint: Endpoint,
    resource: Resource,
    connection: Mutex<Option<Connection>>,
    warned: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct Connection {
    otlp: opentelemetry_otlp::SpanExporter,
    runtime: Runtime,
}

impl Exporter {
    /// The error omits the address, which may contain a password.
    pub fn new(address: &str) -> Result<Self, &'static str> {
        if TLS_VARIABLES
            .iter()
            .filter_map(env::var_os)
            .any(|path| !path.is_empty())
        {
            return Err("TLS to the collector is not supported: unset \
                OTEL_EXPORTER_OTLP_*CERTIFICATE and export to a collector on this host");
        }
        let endpoint = url(address).and_then(|url| Endpoint::from_shared(url).ok());
        Ok(Self {
            endpoint: endpoint
                .ok_or("--distributed-tracing-address must be HOST:PORT or unix:PATH")?,
            resource: Resource::builder_empty().build(),
            connection: Mutex::new(None),
            warned: Mutex::new(None),
        })
    }

    fn send(&self, batch: Vec<SpanData>) -> Result<(), Box<dyn Error>> {
        let mut kept = self.connection.lock();
        let connection = kept.take().map_or_else(|| self.connect(), Ok)?;
        let export = connection.otlp.export(batch);
        let limited = async { tokio::time::timeout(EXPORT_TIMEOUT, export).await };
        connection.runtime.block_on(limited)??;
        *kept = Some(connection);
        Ok(())
    }

    fn connect(&self) -> Result<Connection, Box<dyn Error>> {
        // The worker answers the collector's pings between exports.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("traces")
            .enable_all()
            .build()?;
        let channel = runtime.block_on(async { self.endpoint.connect_lazy() });
        let builder = opentelemetry_otlp::SpanExporter::builder().with_tonic();
        let mut otlp = builder.with_channel(channel).build()?;
        otlp.set_resource(&self.resource);
        Ok(Connection { otlp, runtime })
    }

    fn warn(&self, error: &str) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|warned| warned.elapsed() > WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            tracing::warn!(
                error,
                "tracing: export failed and spans are dropped; check the collector at --distributed-tracing-address"
            );
        }
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let sent = self.send(batch).map_err(|error| error.to_string());
        sent.inspect_err(|error| self.warn(error))
            .map_err(OTelSdkError::InternalFailure)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.clone();
    }
}

/// Converts a target in the syntax of grpc-go, which etcd uses, to tonic's.
fn url(address: &str) -> Option<String> {
    if address.starts_with("unix:") {
        return Some(address.to_owned());
    }
    let schemes = ["dns:///", "passthrough:///", "http://"];
    let bare = schemes
        .iter()
        .find_map(|scheme| address.strip_prefix(scheme))
        .unwrap_or(address);
    let host = if bare.starts_with(':') {
        "localhost"
    } else {
        ""
    };
    let authority: Authority = format!("{host}{bare}").parse().ok()?;
    (authority.port().is_some() && !bare.contains('@')).then(|| format!("http://{authority}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_grpc_targets() {
        for good in [
            "localhost:1",
            ":1",
            "dns:///localhost:1",
            "http://localhost:1",
        ] {
            assert_eq!(url(good).unwrap(), "http://localhost:1");
        }
        assert_eq!(url("[::1]:1").unwrap(), "http://[::1]:1");
        assert_eq!(url("unix:///a").unwrap(), "unix:///a");
        for bad in [
            "",
            ":",
            "a",
            "a:b",
            "a:99999",
            "a:1/b",
            "https://a:1",
            "u:p@a:1",
            "é:1",
        ] {
            assert_eq!(url(bad), None, "{bad}");
        }
    }
}
