//! Reports the latency of puts during each maintenance operation, and checks it against limits.

use super::{Figures, KEYS, MaintenanceOperation, Pair, RATE, VALUE_BYTES, Window};
use crate::budget::{Check, Limit, number};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{median, median_of};
use std::fmt::Write as _;

pub(super) fn section(
    options: &Options,
    alternations: usize,
    etcd: &Figures,
    ours: &Figures,
) -> Section {
    let keys = options.keys.unwrap_or(KEYS);
    let mut text = format!(
        "{keys} keys with random values of {VALUE_BYTES} bytes, {} puts a second from an open-loop clock, latency from \
         the time a put is due. Medians of {alternations} pairs of windows, one with the operation and one of the same length without it \
         (etcd: one pair, whose second window may be shorter); the worst in brackets. Limits apply to the median of the ratios of the pairs.\n\n\
         | operation | server | window, s | done | p50 ms | p99.9 ms | longest put, ms | p50 without | p99.9 without | longest \
         without | peak memory, MiB |\n|---|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n",
        options.rate.unwrap_or(RATE)
    );
    for (server, figures) in [("etcd", etcd), ("Sternpost", ours)] {
        for (work, pairs) in figures {
            detail(&mut text, server, *work, pairs);
        }
    }
    // The summary shows these three operations. The rest appear only in the detailed report.
    let summarized = ours.iter().filter(|(work, _)| {
        use MaintenanceOperation::{Defragment, HashKv, Lists};
        matches!(work, Defragment | HashKv | Lists)
    });
    Section {
        title: "Puts during maintenance operations".to_owned(),
        text,
        rows: summarized
            .map(|(work, pairs)| row(*work, pairs_of(etcd, *work), pairs))
            .collect(),
        checks: checks(etcd, ours),
    }
}

/// The pairs of measurement windows for an operation: one window with the operation running, and
/// one without. Empty if the operation was not measured.
fn pairs_of(figures: &Figures, work: MaintenanceOperation) -> &[Pair] {
    let found = figures.iter().find(|(other, _)| *other == work);
    found.map_or(&[], |(_, pairs)| pairs)
}

fn row(work: MaintenanceOperation, etcd: &[Pair], ours: &[Pair]) -> Row {
    let both = |of: fn(&Pair) -> f64, unit| compare(median_of(etcd, of), median_of(ours, of), unit);
    Row {
        name: work.option(),
        load: format!("Puts during {}", work.name()),
        throughput: if work.runs_once() {
            both(|pair| pair.busy.secs, " s until it ends")
        } else {
            String::new()
        },
        p99: format!("p99.9 {}", both(|pair| pair.busy.p999, " ms")),
        memory: both(|pair| pair.busy.rss_peak, " MiB"),
        ..Row::default()
    }
}

fn detail(text: &mut String, server: &str, work: MaintenanceOperation, pairs: &[Pair]) {
    let cell = |of: &dyn Fn(&Pair) -> f64| {
        let all: Vec<f64> = pairs.iter().map(of).collect();
        let worst = all.iter().copied().fold(0.0, f64::max);
        if pairs.len() > 1 {
            format!("{} ({})", number(median(&all)), number(worst))
        } else {
            number(worst)
        }
    };
    let _ = writeln!(
        text,
        "| {} | {server} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
        work.name(),
        number(median_of(pairs, |pair| pair.busy.secs)),
        pairs.iter().map(|pair| pair.times).sum::<u64>(),
        number(median_of(pairs, |pair| pair.busy.p50)),
        cell(&|pair| pair.busy.p999),
        cell(&|pair| pair.busy.longest),
        number(median_of(pairs, |pair| pair.quiet.p50)),
        cell(&|pair| pair.quiet.p999),
        cell(&|pair| pair.quiet.longest),
        number(median_of(pairs, |pair| pair.busy.rss_peak)),
    );
}

fn checks(etcd: &Figures, ours: &Figures) -> Vec<Check> {
    let mut checks = Vec::new();
    for (work, pairs) in ours {
        // Each busy window is compared with the quiet window that follows it, because the speed of
        // a disk varies over minutes.
        let mut compared = |what: &str, of: fn(&Window) -> f64| {
            let ratio = |pair: &Pair| of(&pair.busy) / of(&pair.quiet);
            checks.push(Check::absolute(
                &format!("{}: {what} compared with a window without it", work.name()),
                median(&pairs.iter().map(ratio).collect::<Vec<_>>()),
                "x",
                Limit::AtMost(1.5),
            ));
        };
        compared("p99.9", |window| window.p999);
        compared("longest put", |window| window.longest);
        let theirs = pairs_of(etcd, *work);
        if *work == MaintenanceOperation::Defragment && !theirs.is_empty() {
            checks.push(Check::ratio(
                "defragmentation: longest put compared with etcd",
                median_of(pairs, |pair| pair.busy.longest),
                median_of(theirs, |pair| pair.busy.longest),
                Limit::AtMost(0.03),
            ));
        }
    }
    checks
}
