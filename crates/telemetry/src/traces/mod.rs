//! Distributed tracing with OpenTelemetry.
//!
//! The gRPC server creates a [`CallTrace`] for each sampled call and runs the handler in its
//! [scope](CallTrace::scope). Code below the handler marks its steps with [`enter`]. The raft log
//! and the apply loop work in batches and know nothing about calls: they report each batch to a
//! [`BatchHistory`], in which [`entry_applied`] later finds the times of one entry. A put yields:
//!
//! ```text
//! etcdserverpb.KV/Put    CallTrace::begin
//!   put                  CallTrace::open
//!     propose            enter
//!       queue, log_sync, commit, apply    entry_applied
//! ```
//!
//! While tracing is off, each hook is one branch on [`is_enabled`] and adds nothing to a future.

mod batches;
mod call;
mod export;
mod parent;

pub use batches::{APPLIES, BatchHistory, LOG_SYNCS};
pub use call::{CallTrace, SpanGuard, enter, entry_applied};
pub use opentelemetry::KeyValue;
pub use parent::remote_parent;

use export::Exporter;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::{
    Resource,
    trace::{Sampler, SdkTracer, SdkTracerProvider},
};
use std::{sync::OnceLock, time::Duration};

/// How long a stopping process waits for the collector to take the last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static PIPELINE: OnceLock<Pipeline> = OnceLock::new();

struct Pipeline {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

/// Where spans go, how they name this process, and which calls are sampled.
pub struct Options<'a> {
    /// The collector's OTLP/gRPC address.
    pub address: &'a str,
    /// `service.name` of all spans.
    pub service_name: &'a str,
    /// `service.version` of all spans.
    pub service_version: &'a str,
    /// `service.instance.id` of all spans, unless it is empty.
    pub instance_id: &'a str,
    /// How many of a million calls are sampled, among those that belong to no trace yet.
    pub samples_per_million: i64,
}

/// Enables tracing. The collector is first contacted when there are spans to export. Fails if the
/// settings name no collector that can be used.
pub fn start(options: &Options<'_>) -> Result<(), &'static str> {
    let exporter = Exporter::new(options.address)?;
    let mut resource = Resource::builder()
        .with_service_name(options.service_name.to_owned())
        .with_attribute(KeyValue::new(
            "service.version",
            options.service_version.to_owned(),
        ));
    if !options.instance_id.is_empty() {
        let id = options.instance_id.to_owned();
        resource = resource.with_attribute(KeyValue::new("service.instance.id", id));
    }
    let roots = Sampler::TraceIdRatioBased(options.samples_per_million as f64 / 1e6);
    PIPELINE.get_or_init(|| {
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::ParentBased(Box::new(roots)))
            .with_resource(resource.build())
            .with_batch_exporter(exporter)
            .build();
        let tracer = provider.tracer("sternpost");
        Pipeline { provider, tracer }
    });
    Ok(())
}

/// Whether [`start`] has succeeded.
#[inline(always)]
pub fn is_enabled() -> bool {
    PIPELINE.get().is_some()
}

/// Exports the remaining spans. Blocks for at most a second.
pub fn stop() {
    if let Some(pipeline) = PIPELINE.get()
        && pipeline
            .provider
            .shutdown_with_timeout(FLUSH_TIMEOUT)
            .is_err()
    {
        tracing::warn!("tracing: the collector did not take the last spans in time; dropping them");
    }
}
