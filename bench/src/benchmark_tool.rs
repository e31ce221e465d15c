//! Runs etcd's `benchmark` tool against etcd and Sternpost in turn.

use crate::budget::number;
use crate::null_server::NullServer;
use crate::options::Options;
use crate::report::Section;
use crate::stats::ReadValue;
use crate::workloads::{Floor, Sample, WORKLOADS, Workload};
use std::fmt::Write as _;
use std::process::{Command, Stdio};
use sternpost_conformance::binaries;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::usage;

/// A round takes a few seconds, and its ratios vary by a tenth. That is more than the distance of
/// some workloads from their limits.
const ROUNDS: usize = 7;

/// The heading of each column, and the function that reads the column's value from a sample.
const COLUMNS: [(&str, ReadValue<Sample>); 7] = [
    ("ops/s", |sample| sample.per_sec),
    ("p50 ms", |sample| sample.p50),
    ("p99 ms", |sample| sample.p99),
    ("p99.9 ms", |sample| sample.p999),
    ("CPU us/op", |sample| sample.cpu_us),
    ("memory MiB", |sample| sample.rss_mib),
    ("disk MiB", |sample| sample.disk_mib),
];

/// The results of one workload: each server's values in the round with the median ratio.
struct Measured {
    case: &'static Workload,
    etcd: Sample,
    ours: Sample,
    /// The values of the null server, which stores nothing and answers with constant bytes. `None`
    /// if the workload is not run against that server.
    floor: Option<Sample>,
}

/// Runs the selected workloads. Returns `None` if none is selected.
#[must_use]
pub fn section(options: &Options) -> Option<Section> {
    let rounds = options.rounds.unwrap_or(ROUNDS);
    let wants = |case: &&Workload| options.wants(case.name) || options.wants("lines");
    let cases = WORKLOADS.iter().filter(wants);
    let rows: Vec<Measured> = cases.map(|case| measure(case, rounds)).collect();
    if rows.is_empty() {
        return None;
    }
    Some(Section {
        title: "Workloads of etcd's benchmark tool".to_owned(),
        text: table(&rows, rounds),
        rows: rows
            .iter()
            .map(|row| {
                let case = row.case;
                let mut cells = row.ours.compared(&row.etcd, case.name, case.load);
                if case.paced {
                    cells.throughput.clear();
                }
                if let Some(floor) = &row.floor {
                    let multiple = number(row.ours.cpu_us / floor.cpu_us);
                    let (floor, rate) = (number(floor.cpu_us), number(floor.per_sec));
                    let _ = write!(cells.cpu, "; {multiple}x the floor of {floor} µs");
                    if !case.paced {
                        let _ = write!(cells.throughput, "; floor {rate}/s");
                    }
                }
                cells
            })
            .collect(),
        checks: rows
            .iter()
            .flat_map(|row| row.case.checks(&row.etcd, &row.ours))
            .collect(),
    })
}

/// Measures etcd, Sternpost and the null server. The null server's cost is a lower bound, called
/// the floor. The three servers take turns, so that other load on the machine affects all of them.
fn measure(case: &'static Workload, rounds: usize) -> Measured {
    let mut samples = [Vec::new(), Vec::new()];
    let mut floors = Vec::new();
    for round in 1..=rounds {
        for (side, kind) in [Kind::Etcd, Kind::Sternpost].into_iter().enumerate() {
            let sample = sample(kind, case);
            println!("{} round {round} {}: {sample:.2?}", case.name, kind.name());
            samples[side].push(sample);
        }
        if let Some(floor) = case.floor {
            let sample = sample_floor(floor, case);
            println!("{} round {round} floor: {sample:.2?}", case.name);
            floors.push(sample);
        }
    }
    Measured {
        case,
        etcd: in_median_round(&samples[0], &samples),
        ours: in_median_round(&samples[1], &samples),
        floor: (!floors.is_empty()).then(|| in_median_round(&floors, &samples)),
    }
}

/// Runs the workload with the null server.
fn sample_floor(floor: Floor, case: &Workload) -> Sample {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let file = dir.path().join("log");
    let server = NullServer::start((floor == Floor::Sync).then_some(&file));
    let before = usage::cpu_secs(server.pid());
    let text = load(&server.endpoint, case.arguments);
    let cpu = usage::cpu_secs(server.pid()) - before;
    Sample {
        cpu_us: cpu * 1e6 / f64::from(case.operations),
        rss_mib: usage::rss_anon_mib(server.pid()),
        ..read(&text)
    }
}

/// Starts a server, runs the workload, and reads the server's CPU time, memory and disk usage.
fn sample(kind: Kind, case: &Workload) -> Sample {
    let target = Plan::new(kind).start();
    if let Some(arguments) = case.before {
        load(target.endpoint(), arguments);
    }
    let before = usage::cpu_secs(target.pid());
    let text = load(target.endpoint(), case.arguments);
    let cpu = usage::cpu_secs(target.pid()) - before;
    Sample {
        cpu_us: cpu * 1e6 / f64::from(case.operations),
        rss_mib: usage::rss_anon_mib(target.pid()),
        disk_mib: usage::disk_mib(target.data_dir()),
        ..read(&text)
    }
}

/// Runs the tool with comma-separated endpoints and returns its output.
pub(super) fn load(endpoints: &str, arguments: &str) -> String {
    let output = Command::new(binaries::benchmark())
        .arg(format!("--endpoints={endpoints}"))
        .arg("--precise")
        .args(arguments.split(' '))
        .stderr(Stdio::null())
        .output()
        .expect("the load tool starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{arguments}: {text}");
    // The tool exits with 0 even if requests fail.
    assert!(!text.contains("Error distribution"), "{arguments}: {text}");
    text
}

/// Reads the tool's output. It contains one summary for each kind of operation. The rates of all
/// summaries are added up. The latencies come from the last summary, which covers the operation
/// that the workload is named after.
pub(super) fn read(text: &str) -> Sample {
    let mut sample = Sample::default();
    for line in text.lines().map(str::trim) {
        if let Some(rate) = line.strip_prefix("Requests/sec:") {
            sample.per_sec += rate.trim().parse().unwrap_or(0.0);
        }
        if let Some(time) = line.strip_prefix("Slowest:") {
            // The tool omits percentiles if there are too few operations. The latency of the
            // slowest operation is then used instead.
            let slowest = millis(time);
            (sample.p50, sample.p99, sample.p999) = (slowest, slowest, slowest);
        }
        if let Some((share, time)) = line.split_once("% in ") {
            match share.parse().unwrap_or(0.0) {
                50.0 => sample.p50 = millis(time),
                99.0 => sample.p99 = millis(time),
                99.9 => sample.p999 = millis(time),
                _ => {}
            }
        }
    }
    sample
}

fn millis(text: &str) -> f64 {
    let secs: f64 = text
        .trim()
        .trim_end_matches(" secs.")
        .parse()
        .unwrap_or(0.0);
    secs * 1e3
}

/// For each field, takes the value of `samples` in the round that has the median ratio of
/// Sternpost's value to etcd's. The speed of a shared machine changes from minute to minute, so
/// only the values of one round are comparable.
pub(super) fn in_median_round(samples: &[Sample], [etcd, ours]: &[Vec<Sample>; 2]) -> Sample {
    let value = |of: ReadValue<Sample>| {
        let ratio = |round: &usize| of(&ours[*round]) / of(&etcd[*round]);
        let mut rounds: Vec<usize> = (0..samples.len()).collect();
        rounds.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
        of(&samples[rounds[rounds.len() / 2]])
    };
    Sample {
        per_sec: value(|sample| sample.per_sec),
        p50: value(|sample| sample.p50),
        p99: value(|sample| sample.p99),
        p999: value(|sample| sample.p999),
        cpu_us: value(|sample| sample.cpu_us),
        rss_mib: value(|sample| sample.rss_mib),
        disk_mib: value(|sample| sample.disk_mib),
    }
}

/// A table with the values of both servers and their ratio.
fn table(rows: &[Measured], rounds: usize) -> String {
    let heads: Vec<&str> = COLUMNS.iter().map(|(name, _)| *name).collect();
    let mut text = format!(
        "Each value is from the round with the median ratio, of {rounds} rounds. etcd and Sternpost run in turn, a fresh \
         server with default flags for each; server CPU is user and system time. The benchmark tool runs on the same \
         cores. watch-lat: latency of an event at one of 500 watchers, CPU of a put to all of them. Floor: a server that \
         stores nothing and answers with constant bytes; it answers a write only after an fdatasync.\n\n\
         | workload | server | {} |\n|---|---|{}\n",
        heads.join(" | "),
        "---:|".repeat(heads.len())
    );
    for row in rows {
        let Measured {
            case, etcd, ours, ..
        } = row;
        let hidden = |name: &str| case.paced && name == "ops/s";
        let servers = [("etcd", etcd), ("Sternpost", ours)];
        let floor = row.floor.iter().map(|floor| ("floor", floor));
        for (server, sample) in servers.into_iter().chain(floor) {
            let _ = write!(text, "| {} | {server} |", case.name);
            for (name, of) in COLUMNS {
                let cell = if hidden(name) {
                    String::new()
                } else {
                    number(of(sample))
                };
                let _ = write!(text, " {cell} |");
            }
            text.push('\n');
        }
        let _ = write!(text, "| {} | **ratio** |", case.name);
        for (name, of) in COLUMNS {
            let cell = if hidden(name) {
                String::new()
            } else {
                format!("**{}x**", number(of(ours) / of(etcd)))
            };
            let _ = write!(text, " {cell} |");
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_servers_report_the_round_with_the_median_ratio() {
        let sample = |cpu_us| Sample {
            cpu_us,
            ..Sample::default()
        };
        let rounds = [[100.0, 200.0, 400.0], [60.0, 80.0, 200.0]];
        let samples = rounds.map(|side| side.map(sample).to_vec());
        let cpu_us = |side: usize| in_median_round(&samples[side], &samples).cpu_us;
        assert_eq!([cpu_us(0), cpu_us(1)].map(number), ["400", "200"]);
    }

    #[test]
    fn a_summary_is_read() {
        let text = "  Slowest:\t0.0920 secs.\n  Requests/sec:\t100.5\n  50% in 0.0050 secs.\n  99% in 0.0315 secs.\n";
        let sample = read(text);
        assert!((sample.per_sec - 100.5).abs() < 1e-9);
        assert!((sample.p50 - 5.0).abs() < 1e-9 && (sample.p99 - 31.5).abs() < 1e-9);
        assert!(
            (sample.p999 - 92.0).abs() < 1e-9,
            "p99.9 defaults to the maximum"
        );
    }
}
