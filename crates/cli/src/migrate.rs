//! `migrate --from`: copies a running cluster into a new member.
//!
//! Without `--from`, the command acts as `etcdutl migrate`, which changes the format of etcd's
//! files. Sternpost's files need no such change.

use super::{
    failure::Failure,
    member::MemberFlags,
    print::{self, Field, length},
    source::SourceFlags,
};
use anyhow::bail;
use clap::Args;
use std::{
    ffi::OsString,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use sternpost_datadir::inventory::Inventory;
use sternpost_migrate::{Equal, MigrateOptions, MigrateProgress, Report, StopSignal};
use sternpost_storage::layout;

/// Copy a running cluster while clients keep writing to it
///
/// The copy has all revisions, leases and users. Once it is ready, stop the writers, finish with
/// Ctrl-C, and start the member on the new directory. Without --from, the command acts as `etcdutl
/// migrate` and needs --target-version.
#[derive(Args, Debug, Default)]
#[command(after_help = "\
Examples:
  {bin} migrate --from 10.0.0.1:2379 --name m1 --data-dir /var/lib/sternpost
  {bin} migrate --from 10.0.0.1:2379 --now --stop-writes --name m1 --data-dir /var/lib/sternpost")]
pub struct Migrate {
    /// Endpoints of the running cluster, as HOST:PORT,...
    #[arg(long, value_name = "ENDPOINTS")]
    pub from: Option<String>,
    /// Finish as soon as the copy is complete, without waiting for Ctrl-C
    #[arg(long)]
    pub now: bool,
    /// Raise the NOSPACE alarm in the source cluster for the final step of the copy, so that it
    /// refuses puts
    #[arg(long)]
    stop_writes: bool,
    #[command(flatten)]
    member: MemberFlags,
    #[command(flatten)]
    source: SourceFlags,
    /// etcd version whose storage format the data in --data-dir should have
    #[arg(long, value_name = "VERSION")]
    target_version: Option<String>,
    /// Accepted for compatibility with etcdutl and ignored
    #[arg(long = "force")]
    _force: bool,
    /// Additional arguments, which are ignored as in etcdutl.
    #[arg(hide = true)]
    _words: Vec<OsString>,
}

/// The minimum time between two progress messages of a copy.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between two progress messages once the copy is ready.
const READY_REPORT_INTERVAL: Duration = Duration::from_secs(60);

impl Migrate {
    /// Copies a running cluster or, without `--from`, acts as `etcdutl migrate`.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        match &self.from {
            Some(from) => {
                print::check(form)?;
                copy(options(self, from).map_err(Failure::arguments)?, form)
            }
            None => change_format(self),
        }
    }
}

fn copy(options: MigrateOptions, form: &str) -> Result<String, Failure> {
    let is_ready = Arc::new(AtomicBool::new(false));
    let ready = is_ready.clone();
    let stop = StopSignal::by_signals(move || ready.load(Ordering::Relaxed));
    let stop = stop.map_err(|error| Failure::Work(format!("can't handle signals: {error}")))?;
    let data_dir = options.config.data_dir.clone();
    let mut printer = ProgressPrinter::default();
    let copied = sternpost_migrate::migrate(options, &stop, &mut |progress| {
        is_ready.fetch_or(progress == MigrateProgress::Ready, Ordering::Relaxed);
        printer.print(&progress);
    });
    let report = copied.map_err(Failure::work)?;
    format_report(form, &report, &data_dir)
}

fn format_report(form: &str, report: &Report, data_dir: &Path) -> Result<String, Failure> {
    if form == "simple" {
        return Ok(format!(
            "The source is at revision {0}, and so is the copy in {1}; {2}. Switch now: start the member on the copy.\n\
             Copying took {3:.1} s, including {4:.3} s with writes stopped. The maximum lag was {5} revisions.\n",
            report.revision,
            data_dir.display(),
            describe_match(&report.equal),
            report.took.as_secs_f64(),
            report.ending.as_secs_f64(),
            report.lag_max,
        ));
    }
    let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    print::text(
        form,
        &[
            Field::number("Revision", "revision", "revision", report.revision),
            Field::number(
                "EqualRevision",
                "equal at",
                "equalRevision",
                report.equal.revision,
            ),
            Field::number("LagMax", "lag max", "lagMax", report.lag_max),
            Field::number("EndingMs", "ending ms", "endingMs", millis(report.ending)),
            Field::number("TookMs", "took ms", "tookMs", millis(report.took)),
        ],
    )
}

fn describe_match(equal: &Equal) -> String {
    let revision = equal.revision;
    match equal.hash {
        Some(hash) => format!("HashKV at revision {revision} is {hash} on both"),
        None => format!(
            "all keys at revision {revision} are the same on both, compared one by one, because the source computes HashKV differently"
        ),
    }
}

/// Prints progress messages at a limited rate.
#[derive(Default)]
struct ProgressPrinter {
    printed_at: Option<Instant>,
    is_ready: bool,
}

impl ProgressPrinter {
    fn print(&mut self, progress: &MigrateProgress) {
        let every = if self.is_ready {
            READY_REPORT_INTERVAL
        } else {
            REPORT_INTERVAL
        };
        let is_step = matches!(
            progress,
            MigrateProgress::Fetched(_)
                | MigrateProgress::Imported(..)
                | MigrateProgress::Following(..)
        );
        if is_step
            && self
                .printed_at
                .is_some_and(|printed_at| printed_at.elapsed() < every)
        {
            return;
        }
        self.printed_at = Some(Instant::now());
        self.is_ready |= *progress == MigrateProgress::Ready;
        eprintln!("{}", progress_text(progress));
    }
}

fn progress_text(progress: &MigrateProgress) -> String {
    match progress {
        MigrateProgress::Fetched(bytes) => format!("fetching a snapshot: {}", length(*bytes)),
        MigrateProgress::Imported(done, total) => {
            format!("restoring: {} of {}", length(*done), length(*total))
        }
        MigrateProgress::Following(copied, newest) => format!(
            "following: copy at revision {copied}, source at {newest}: {} behind",
            (newest - copied).max(0)
        ),
        MigrateProgress::Equal(equal) => describe_match(equal),
        MigrateProgress::Ready => "ready to switch: stop all clients that write to the source, then press Ctrl-C (SIGINT or \
                        SIGTERM) to finish; press it twice to abort"
            .to_owned(),
        MigrateProgress::WritesContinue(revisions) => format!(
            "waiting for writes to stop: clients have written {revisions} more revisions to the source"
        ),
        MigrateProgress::Retrying(why) => format!("{why}; retrying"),
        MigrateProgress::Restarting(why) => format!("{why}; restarting the copy"),
    }
}

fn options(line: &Migrate, from: &str) -> anyhow::Result<MigrateOptions> {
    if line.target_version.is_some() {
        bail!(
            "--target-version applies to etcd's files and --from to a running cluster: use only one of the two flags"
        );
    }
    let config = line.member.config()?;
    if config.initial_cluster.len() > 1 {
        bail!(
            "--from creates a single member: start it, then add the others with `etcdctl member add`"
        );
    }
    Ok(MigrateOptions {
        source: line.source.options("--from", from)?,
        config,
        auto_finish: line.now,
        stops_writes: line.stop_writes,
    })
}

/// Implements `etcdutl migrate`. The data stays unchanged, because Sternpost uses one format for
/// all versions of etcd.
fn change_format(line: &Migrate) -> Result<String, Failure> {
    let (Some(dir), Some(version)) = (&line.member.data_dir, &line.target_version) else {
        let given = [
            ("data-dir", &line.member.data_dir),
            ("target-version", &line.target_version),
        ];
        let missing = given.iter().filter(|(_, value)| value.is_none());
        let missing: Vec<String> = missing.map(|(name, _)| format!("{name:?}")).collect();
        return Err(Failure::Work(format!(
            "required flag(s) {} not set (or --from ENDPOINTS, to copy a running cluster)",
            missing.join(", ")
        )));
    };
    let numbers = version.split_once('.');
    let numbers =
        numbers.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    let number: (u32, u32) = numbers.ok_or_else(|| {
        Failure::Arguments(format!(
            "failed to parse target version: {version:?} expected a version such as 3.7"
        ))
    })?;
    if number < (3, 5) {
        return Err(Failure::Arguments(format!(
            "target version {version:?} not supported. Minimal \"3.5\""
        )));
    }
    let dir = Path::new(dir);
    let found = Inventory::of(&layout::member(dir), None);
    found
        .and_then(|it| it.check_ours(dir))
        .map_err(Failure::work)?;
    match number {
        (3, 7) => {
            eprintln!("storage version up-to-date: 3.7");
            Ok(String::new())
        }
        _ => Err(Failure::Work(format!(
            "Sternpost's data has one format for all versions of etcd. To switch to etcd {version}, save a snapshot \
             (`etcdctl snapshot save`) and restore it with the etcdutl of that version"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;

    /// Parses `words` as the flags of `migrate`, using the tool's parser.
    fn parse(words: &[&str]) -> Migrate {
        let command = Migrate::augment_args(clap::Command::new("migrate").no_binary_name(true));
        Migrate::from_arg_matches(&command.get_matches_from(words)).unwrap()
    }

    fn parse_options(spelling: &str) -> anyhow::Result<MigrateOptions> {
        let line = parse(&spelling.split(' ').collect::<Vec<_>>());
        options(&line, line.from.as_deref().unwrap())
    }

    #[test]
    fn invalid_flags_are_explained() {
        for (spelling, why) in [
            ("--from a:1 --cert x", "--cert and --key"),
            ("--from a", "--from: \"a\" is not an endpoint"),
            (
                "--from a:1 --name a --initial-cluster a=http://a:1,b=http://b:1",
                "a single member",
            ),
        ] {
            let refused = parse_options(spelling).err().unwrap().to_string();
            assert!(refused.contains(why), "{refused}");
        }
    }

    #[test]
    fn exit_codes_match_etcdutl_migrate() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("member/state")).unwrap();
        std::fs::write(dir.path().join("member/state/CURRENT"), "").unwrap();
        let dir = dir.path().display().to_string();
        for (words, code) in [
            (vec![], 1),
            (vec!["--data-dir", &dir], 1),
            (vec!["--data-dir", &dir, "--target-version", "3.x"], 128),
            (vec!["--data-dir", &dir, "--target-version", "3.4"], 128),
            (vec!["--data-dir", &dir, "--target-version", "3.6"], 1),
            (vec!["--data-dir", &dir, "--target-version", "3.7"], 0),
            (vec!["--data-dir", "/none", "--target-version", "3.7"], 1),
        ] {
            let ended = parse(&words).run("simple");
            let ended = ended.map_or_else(|failure| failure.code(), |_| 0);
            assert_eq!(ended, code, "{words:?}");
        }
    }
}
