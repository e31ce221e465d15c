//! `sternpost print-reference`: prints every metric and finding as JSON, for `scripts/reference.py`.
//! A running member shows only those that have occurred. The format is not a stable interface.

use serde_json::json;
use sternpost_autojoin::StepLog;
use sternpost_config::MetricsLevel;
use sternpost_inspect::{Usage, doctor::Check};
use sternpost_metrics::{AdmissionEvent, Metrics};
use sternpost_tls::ExpiryGauges;

/// Runs the command.
pub fn print() {
    let metrics = Metrics::new(MetricsLevel::Extensive);
    // A member adds these only if it uses their feature.
    let (join, mixed) = (StepLog::default(), sternpost_mixed::Metrics::default());
    let gauges = [join.waiting, join.conflicts, mixed.mode, mixed.compared];
    for gauge in gauges.iter().chain(&ExpiryGauges::gauges("client")) {
        metrics.add(gauge);
    }
    metrics.add(&join.steps);
    metrics.add(&mixed.members);
    Usage::default().gauges().for_each(|it| metrics.add(it));
    let all = json!({
        "metrics": metrics.describe_all(),
        "admission": AdmissionEvent::ALL,
        "findings": Check::describe_all(),
    });
    println!("{all}");
}
