//! Compares the performance of Sternpost and etcd.
//!
//! `bench [--only NAME,NAME] [--rounds N] [--runs N] [--keys N] [--secs N] [--rate N] [--ours]
//! [--assert] [--out FILE] [--details FILE]`
//!
//! `--only` selects sections by name; `conformance/README.md` lists them. `--keys`, `--secs`, `--rate`
//! and `--rounds` change the size of a run. `--runs` repeats the data sets. `--ours` skips etcd.
//!
//! As soon as a section is measured, its detailed report is printed and appended to the `--details`
//! file. If the section belongs to the table of the `--out` page, its summary rows replace the old
//! ones. Results that miss their limits are listed at the end. With `--assert`, any such result makes
//! the exit code 1.

mod api_server;
mod archive;
mod benchmark_tool;
mod budget;
mod capped;
mod catch_up;
mod chart;
mod cluster;
mod compaction;
mod cost;
mod failover;
mod floods;
mod hot_keys;
mod housekeeping;
mod kubernetes;
mod large_cluster;
mod large_store;
mod large_values;
mod load;
mod machine;
mod noisy_neighbours;
mod null_server;
mod open_loop;
mod options;
mod real_data;
mod report;
mod requests;
mod restore;
mod same_limit;
mod small_defragment;
mod snapshot;
mod soak;
mod stats;
mod workloads;

use budget::Check;
use options::Options;
use report::Section;
use std::fs::File;
use std::io::Write as _;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    if arguments
        .next()
        .is_some_and(|name| name == null_server::COMMAND)
    {
        return match null_server::serve(arguments.next().as_ref().map(Path::new)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error}");
                ExitCode::FAILURE
            }
        };
    }
    let options = match Options::read(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(wrong) => {
            eprintln!("{wrong}");
            return ExitCode::FAILURE;
        }
    };
    let mut run = Run {
        options: &options,
        description: machine::describe() + &options.sizes(),
        details: options
            .details
            .as_ref()
            .map(|file| File::create(file).expect("--details can be written")),
        missed: Vec::new(),
        failed: Vec::new(),
    };
    run.print(&format!("# {}\n", run.description));
    measure(&mut run, &options);
    run.end()
}

/// Runs the selected sections.
fn measure(run: &mut Run<'_>, options: &Options) {
    run.asynchronous("cluster", || cluster::section(options));
    run.asynchronous(kubernetes::NAME, || kubernetes::section(options));
    run.asynchronous("failover", || failover::section(options));
    run.asynchronous("capped", || capped::section(options));
    run.asynchronous("hot-keys", || hot_keys::section(options));
    run.asynchronous("same-limit", || same_limit::section(options));
    run.asynchronous("soak", || soak::section(options));
    for set in &real_data::DATA_SETS {
        run.asynchronous(set.name, || set.section(options));
    }
    run.section("lines", || benchmark_tool::section(options));
    run.asynchronous("api-server", || api_server::section(options));
    run.some("housekeeping", || housekeeping::section(options));
    run.asynchronous("defragment-small", || small_defragment::section(options));
    for size in &large_values::SIZES {
        if options.wants(size.name) || options.wants(large_values::ALL) {
            run.some(size.name, || async { Some(size.section(options).await) });
        }
    }
    run.asynchronous("neighbours", || noisy_neighbours::section(options));
    run.asynchronous("snapshot", || snapshot::section(options));
    run.asynchronous("catch-up", || catch_up::section(options));
    run.asynchronous("archive", || archive::section(options));
    run.asynchronous("restore", || restore::section(options));
    for size in large_cluster::SIZES {
        run.asynchronous(size.name, || large_cluster::section(size, options));
    }
    run.asynchronous("large-store", || large_store::store(options));
    run.asynchronous("large-backup", || large_store::backup(options));
}

/// The results so far.
struct Run<'a> {
    options: &'a Options,
    /// Describes the machine, the server versions and the options that set the size of the run.
    description: String,
    details: Option<File>,
    /// Descriptions of the missed limits.
    missed: Vec<String>,
    failed: Vec<&'static str>,
}

impl Run<'_> {
    fn asynchronous<F: Future<Output = Section>>(
        &mut self,
        name: &'static str,
        measure: impl FnOnce() -> F,
    ) {
        if self.options.wants(name) {
            self.some(name, || async { Some(measure().await) });
        }
    }

    /// Runs a section whose function decides whether `--only` selects it. The function returns
    /// `None` if the section is not selected.
    fn some<F: Future<Output = Option<Section>>>(
        &mut self,
        name: &'static str,
        measure: impl FnOnce() -> F,
    ) {
        // Each section gets a separate runtime. Dropping the runtime ends all tasks that the
        // section leaves behind.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime starts");
        self.section(name, || runtime.block_on(measure()));
    }

    /// Runs a section. If it panics, the failure is recorded and the next section still runs,
    /// because repeating a full run takes a long time.
    fn section(&mut self, name: &'static str, measure: impl FnOnce() -> Option<Section>) {
        let begun = Instant::now();
        match std::panic::catch_unwind(AssertUnwindSafe(measure)) {
            Ok(Some(section)) => {
                let secs = begun.elapsed().as_secs();
                self.print(&format!("{}\nMeasured in {secs} s.\n", section.details()));
                if let Some(file) = &self.options.out {
                    report::write(file, &section.rows, &self.description);
                }
                self.missed
                    .extend(section.checks.iter().filter_map(Check::missed));
            }
            Ok(None) => {}
            Err(_) => self.failed.push(name),
        }
    }

    /// Writes to the terminal and to the file for details.
    fn print(&self, text: &str) {
        println!("\n{text}");
        if let Some(mut file) = self.details.as_ref() {
            writeln!(file, "{text}").expect("--details can be written");
        }
    }

    /// Lists missed limits and failed sections.
    fn end(&self) -> ExitCode {
        if !self.missed.is_empty() {
            self.print(&format!("Missed limits:\n\n- {}", self.missed.join("\n- ")));
        }
        if !self.failed.is_empty() {
            eprintln!("not measured: {}", self.failed.join(", "));
        }
        if self.failed.is_empty() && (self.missed.is_empty() || !self.options.assert) {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_limits_fail_the_run_only_if_asserted() {
        let end = |line: &str, missed: &[&str]| {
            let options = Options::read(line.split_whitespace().map(str::to_owned));
            Run {
                options: &options.expect("valid options"),
                description: String::new(),
                details: None,
                missed: missed.iter().map(ToString::to_string).collect(),
                failed: Vec::new(),
            }
            .end()
        };
        assert_eq!(end("", &["put-1"]), ExitCode::SUCCESS);
        assert_eq!(end("--assert", &[]), ExitCode::SUCCESS);
        assert_eq!(end("--assert", &["put-1"]), ExitCode::FAILURE);
    }
}
