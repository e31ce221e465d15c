//! Metrics of applied commands: the number of operations and their duration.
//!
//! Every member counts all commands, whichever member received the request. The apply thread
//! updates the metrics once for each batch.

use super::{
    build::Buckets,
    bulk::{Family, Series},
    data::Mvcc,
    kinds::{KINDS, RequestKind},
};
use prometheus::{
    core::{Collector, Desc},
    proto::{LabelPair, Metric, MetricFamily},
};
use std::{sync::Arc, time::Duration};
use sternpost_proto::{
    etcdserverpb::{TxnRequest, TxnResponse, request_op::Request, response_op::Response as Part},
    internal::command::Verb,
};
use sternpost_storage::{Applied, Entry, EntryPayload, Rejection, Response};

impl ApplyDurations {
    /// Records the duration of each command of a batch under the command's kind. Also adds the
    /// commands' key operations to the counters in `mvcc`.
    pub fn count(&self, mvcc: &Mvcc, entries: &[Entry], outcomes: &[Applied], took: Duration) {
        let (mut kinds, mut operations) = ([[0; 2]; KINDS.len()], Operations::default());
        let mut entries = entries.iter();
        for outcome in outcomes {
            let entry = entries.find(|entry| entry.mark == outcome.mark);
            if let Some(EntryPayload::Command(command)) = entry.map(|entry| &entry.payload)
                && let Some(verb) = &command.verb
            {
                let succeeded = matches!(outcome.response, Ok(_) | Err(Rejection::Compacted));
                kinds[RequestKind::of(verb) as usize][usize::from(succeeded)] += 1;
                operations.add(verb, outcome);
            }
        }
        // Entries are not timed individually: each gets an equal share of the batch's duration.
        let share = took / u32::try_from(outcomes.len().max(1)).unwrap_or(u32::MAX);
        self.observe(&kinds, share);
        mvcc.count(&operations);
    }
}

/// Numbers of operations on keys.
#[derive(Default)]
pub struct Operations {
    /// Ranges.
    pub ranges: u64,
    puts: u64,
    deletes: u64,
    /// Commands with more than one operation.
    txns: u64,
    put_bytes: usize,
}

impl Operations {
    fn add(&mut self, verb: &Verb, outcome: &Applied) {
        let before = self.all();
        match (verb, &outcome.response) {
            (Verb::Put(put), Ok(Response::Put(_))) => {
                self.puts += 1;
                self.put_bytes += put.key.len() + put.value.len();
            }
            (Verb::DeleteRange(_), Ok(Response::DeleteRange(_))) => self.deletes += 1,
            (Verb::Txn(txn), Ok(Response::Txn(answer))) => self.add_txn(txn, answer),
            // Each key of a revoked lease counts as a delete.
            (Verb::LeaseRevoke(_), Ok(_)) => self.deletes += outcome.event_count() as u64,
            _ => {}
        }
        self.txns += u64::from(self.all() > before + 1);
    }

    /// Counts the operations of the branch that a transaction executed.
    fn add_txn(&mut self, txn: &TxnRequest, answer: &TxnResponse) {
        let branch = if answer.succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        for (operation, part) in branch.iter().zip(&answer.responses) {
            match (&operation.request, &part.response) {
                (Some(Request::RequestRange(_)), _) => self.ranges += 1,
                (Some(Request::RequestPut(put)), _) => {
                    self.puts += 1;
                    self.put_bytes += put.key.len() + put.value.len();
                }
                (Some(Request::RequestDeleteRange(_)), _) => self.deletes += 1,
                (Some(Request::RequestTxn(txn)), Some(Part::ResponseTxn(answer))) => {
                    self.add_txn(txn, answer);
                }
                _ => {}
            }
        }
    }

    fn all(&self) -> u64 {
        self.ranges + self.puts + self.deletes
    }
}

impl Mvcc {
    /// Counts the ranges of a read-only transaction, which is not proposed through the log.
    pub fn count_ranges(&self, ranges: usize) {
        self.count(&Operations {
            ranges: ranges as u64,
            txns: u64::from(ranges > 1),
            ..Operations::default()
        });
    }

    fn count(&self, operations: &Operations) {
        self.range_total.inc_by(operations.ranges);
        self.put_total.inc_by(operations.puts);
        self.delete_total.inc_by(operations.deletes);
        self.txn_total.inc_by(operations.txns);
        let bytes = i64::try_from(operations.put_bytes).unwrap_or(i64::MAX);
        self.total_put_size.add(bytes);
    }
}

/// From 0.1 ms to 52 s.
const BUCKETS: Buckets = Buckets::Doubling(0.0001, 20);

/// `etcd_server_apply_duration_seconds`: a histogram for each kind of command and outcome. A series
/// appears with its first observation.
#[derive(Clone)]
pub struct ApplyDurations(Arc<Histograms>);

struct Histograms {
    family: Family,
    series: [[Series; 2]; KINDS.len()],
}

impl ApplyDurations {
    pub(super) fn new() -> Self {
        let name = "etcd_server_apply_duration_seconds";
        let labels = ["version", "op", "success"];
        Self(Arc::new(Histograms {
            family: Family::new(name, "Time to apply one command.", &labels, BUCKETS),
            series: std::array::from_fn(|_| Default::default()),
        }))
    }

    /// Records the same duration, `each`, for every command of a batch. `kinds` holds the number of
    /// commands by kind and outcome.
    fn observe(&self, kinds: &[[u64; 2]; KINDS.len()], each: Duration) {
        for (series, count) in self.0.series.iter().flatten().zip(kinds.iter().flatten()) {
            self.0.family.observe(series, each, *count);
        }
    }
}

impl Collector for ApplyDurations {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.0.family.description]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut metrics = Vec::new();
        for (kind, outcomes) in KINDS.iter().zip(&self.0.series) {
            for (series, success) in outcomes.iter().zip(["false", "true"]) {
                let histogram = self.0.family.histogram(series);
                if histogram.get_sample_count() == 0 {
                    continue;
                }
                let labels = [("op", *kind), ("success", success), ("version", "v3")];
                let mut metric = Metric::from_label(labels.map(label).to_vec());
                metric.set_histogram(histogram);
                metrics.push(metric);
            }
        }
        self.0.family.collect(metrics)
    }
}

fn label((name, value): (&str, &str)) -> LabelPair {
    let mut label = LabelPair::default();
    label.set_name(name.to_owned());
    label.set_value(value.to_owned());
    label
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus::proto::Bucket;

    #[test]
    fn equal_durations_are_counted_at_once() {
        let durations = ApplyDurations::new();
        let mut kinds = [[0; 2]; KINDS.len()];
        kinds[RequestKind::Put as usize] = [1, 1000];
        durations.observe(&kinds, Duration::from_micros(150));
        durations.observe(&kinds, Duration::from_secs(60));
        let families = durations.collect();
        let [failed, done] = families[0].get_metric() else {
            panic!("two series: {families:?}");
        };
        assert_eq!(failed.get_histogram().get_sample_count(), 2);
        let done = done.get_histogram();
        let counts = done.get_bucket().iter().map(Bucket::cumulative_count);
        let counts: Vec<u64> = counts.collect();
        assert_eq!((counts[0], counts[1], counts[19]), (0, 1000, 1000));
        assert_eq!(done.get_sample_count(), 2000);
        assert!((done.get_sample_sum() - 60_000.15).abs() < 1e-6);
    }
}
