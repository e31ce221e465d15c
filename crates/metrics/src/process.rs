//! Metrics of this process. Some come from the `prometheus` crate, and this module adds the rest.

use super::build::Builder;
use prometheus::{
    IntCounter, IntGauge,
    core::{Collector, Desc},
    process_collector::ProcessCollector,
    proto::{Counter, MetricFamily},
};
use std::{fs, sync::Arc, time::Duration};

/// Wraps the `prometheus` crate's process collector to report a more precise CPU time. The crate
/// reports whole seconds, which dashboards show as steps.
#[derive(Clone)]
struct Usage(Arc<ProcessCollector>);

impl Collector for Usage {
    fn desc(&self) -> Vec<&Desc> {
        self.0.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.0.collect();
        let cpu = families
            .iter_mut()
            .filter(|family| family.name() == "process_cpu_seconds_total");
        for metric in cpu.flat_map(MetricFamily::mut_metric) {
            let mut counter = Counter::default();
            counter.set_value(cpu_time().as_secs_f64());
            metric.set_counter(counter);
        }
        families
    }
}

/// The CPU time of all threads.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

/// The `process_*` metrics that the crate lacks, and `os_fd_*`.
pub struct Process {
    received: IntCounter,
    sent: IntCounter,
    memory_max: IntGauge,
    fd_used: IntGauge,
    fd_limit: IntGauge,
}

impl Process {
    pub(super) fn new(add: &Builder<'_>) -> Self {
        add.collector(Usage(ProcessCollector::for_self().into()));
        Self {
            received: add.counter(
                "process_network_receive_bytes_total",
                "Bytes received by all processes in this network namespace.",
            ),
            sent: add.counter(
                "process_network_transmit_bytes_total",
                "Bytes sent by all processes in this network namespace.",
            ),
            memory_max: add.gauge(
                "process_virtual_memory_max_bytes",
                "The limit of virtual memory, in bytes.",
            ),
            fd_used: add.gauge("os_fd_used", "Open file descriptors."),
            fd_limit: add.gauge("os_fd_limit", "The limit of open file descriptors."),
        }
    }

    /// Reads the current values from `/proc`.
    pub fn read(&self) {
        if let Ok(table) = fs::read_to_string("/proc/self/net/dev") {
            let (received, sent) = network_bytes(&table);
            self.received
                .inc_by(received.saturating_sub(self.received.get()));
            self.sent.inc_by(sent.saturating_sub(self.sent.get()));
        }
        if let Ok(table) = fs::read_to_string("/proc/self/limits") {
            // An unlimited resource is reported as `i64::MAX`.
            self.memory_max
                .set(limit(&table, "Max address space").unwrap_or(i64::MAX));
            self.fd_limit
                .set(limit(&table, "Max open files").unwrap_or(i64::MAX));
        }
        if let Ok(open) = fs::read_dir("/proc/self/fd") {
            self.fd_used
                .set(i64::try_from(open.count()).unwrap_or(i64::MAX));
        }
    }
}

fn network_bytes(table: &str) -> (u64, u64) {
    let interfaces = table.lines().filter_map(|line| line.split_once(':'));
    interfaces.fold((0, 0), |(received, sent), (_, columns)| {
        let mut columns = columns
            .split_whitespace()
            .map(|column| column.parse().unwrap_or(0));
        (
            received + columns.next().unwrap_or(0),
            sent + columns.nth(7).unwrap_or(0),
        )
    })
}

/// A soft limit from `/proc/self/limits`; `None` if it is unlimited.
fn limit(table: &str, name: &str) -> Option<i64> {
    table
        .lines()
        .find_map(|line| line.strip_prefix(name))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_has_subsecond_resolution() {
        let cpu_secs = || {
            let families = Usage(ProcessCollector::for_self().into()).collect();
            let mut cpu = families
                .iter()
                .filter(|family| family.name().contains("cpu"));
            cpu.next().unwrap().get_metric()[0]
                .get_counter()
                .get_value()
        };
        let first = cpu_secs();
        while cpu_secs() == first {}
        assert!(cpu_secs() < first + 0.5);
    }

    #[test]
    fn proc_tables_are_read() {
        let dev = "Inter-| Receive | Transmit\n face |bytes packets\n  lo: 10 1 0 0 0 0 0 0 20 1 0 0 0 0 0 0\neth0:5 1 0 0 0 0 0 0 7 1 0 0 0 0 0 0\n";
        assert_eq!(network_bytes(dev), (15, 27));
        let limits = "Limit  Soft Limit  Hard Limit\nMax open files   20000   30000   files\nMax address space   unlimited   unlimited   bytes\n";
        assert_eq!(
            (
                limit(limits, "Max open files"),
                limit(limits, "Max address space")
            ),
            (Some(20000), None)
        );
    }
}
