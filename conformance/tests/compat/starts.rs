//! Given the same command line, environment variables and config file, Sternpost starts, listens
//! and exits like etcd. The cases are in `testdata/starts.txt`.

use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use sternpost_conformance::modes;
use sternpost_conformance::network::Network;
use sternpost_conformance::size;
use sternpost_conformance::starts::{self, Outcome, Start};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::wait;
use tempfile::TempDir;

/// Number of servers that are started concurrently. They spend most of their time waiting.
const CONCURRENCY: usize = 6;
/// The quick size takes one row in this many, and so some of each section of the table.
const QUICK_STEP: usize = 8;
/// How long to wait for an expected log line; long enough for a very busy machine.
const LIMIT: Duration = Duration::from_secs(30);

/// Operators have command lines that work with etcd, although some values are odd: empty lists, a
/// URL given twice, negative times. A parser that is stricter than Go's would refuse them.
#[test]
fn startup_outcomes_match_etcd() {
    let starts = starts::read(include_str!("../../testdata/starts.txt"));
    let starts: Vec<Start> = starts.into_iter().step_by(size(QUICK_STEP, 1)).collect();
    let (next, found) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while let Some(start) = starts.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let outcomes = [Kind::Etcd, Kind::Sternpost].map(|kind| start.run(kind));
                    found
                        .lock()
                        .expect("no holder panics")
                        .push((start, outcomes));
                }
            });
        }
    });
    let mut wrong = Vec::new();
    for (start, outcomes) in found.into_inner().expect("no holder panics") {
        match outcomes {
            [Ok((etcd, _)), Ok((ours, log))] => {
                wrong.extend(compare(start, &etcd, &ours));
                wrong.extend(missing_message(start, &log));
            }
            [Err(why), _] | [_, Err(why)] => return Network::missing(&why),
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Returns the message that Sternpost should have logged, if `log` doesn't contain it.
fn missing_message(start: &Start, log: &str) -> Option<String> {
    // The log contains the message as a JSON string.
    let unescaped = log.replace("\\\"", "\"");
    let expected = start
        .says
        .as_ref()
        .filter(|text| !unescaped.contains(*text))?;
    Some(format!(
        "{}\n    does not say: {expected}\n    but: {log}",
        start.line
    ))
}

/// Every flag in etcd's help is in Sternpost's help, or docs/reference/compat.md explains why not.
#[test]
fn every_etcd_flag_is_in_the_help_or_documented() {
    let help = |kind: Kind| {
        let output = Command::new(kind.program()).arg("--help").output();
        let output = output.expect("it is built");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let ours = help(Kind::Sternpost) + include_str!("../../../docs/reference/compat.md");
    let is_named = |flag: &str| {
        let behind = |end: usize| ours[end..].chars().next();
        ours.match_indices(flag).any(|(at, _)| {
            behind(at + flag.len()).is_none_or(|next| next != '-' && !next.is_alphanumeric())
        })
    };
    let etcd = help(Kind::Etcd);
    let flags: Vec<&str> = etcd
        .lines()
        .filter_map(|line| line.strip_prefix("  --"))
        .filter_map(|line| line.split([' ', '=']).next())
        .collect();
    assert!(flags.len() > 100, "{etcd}");
    let mut unknown = flags;
    unknown.retain(|flag| !is_named(&format!("--{flag}")));
    assert!(
        unknown.is_empty(),
        "neither in --help nor in docs/reference/compat.md: {unknown:?}"
    );
}

/// SIGUSR1 and SIGUSR2 change Sternpost's log level. In etcd, either signal terminates the process.
#[test]
fn signals_change_how_much_is_logged() {
    let target = Target::fresh(Kind::Sternpost);
    let send = |signal: &str| {
        let pid = target.pid().to_string();
        let sent = Command::new("kill").args([signal, &pid]).status();
        assert!(sent.expect("kill is installed").success());
    };
    let wait_for = |line: &str| {
        wait::until(line, LIMIT, || {
            target.log_text().contains(line).then_some(())
        });
    };
    assert!(!target.log_text().contains("\"level\":\"debug\""));
    send("-USR1");
    wait_for("\"log-level\":\"debug\"");
    // An idle member has nothing to log, but a connection without a request is worth a line.
    std::net::TcpStream::connect(target.endpoint()).expect("the port is open");
    wait_for("\"level\":\"debug\"");
    send("-USR2");
    wait_for("\"log-level\":\"info\"");
}

fn compare(start: &Start, etcd: &Outcome, ours: &Outcome) -> Option<String> {
    let Start {
        line,
        file,
        differs,
        ..
    } = start;
    if std::env::var_os("STERNPOST_TRACE").is_some() {
        println!("{line}\n{file}    etcd {etcd}; ours {ours}");
    }
    match differs {
        None if etcd != ours => Some(format!("{line}\n{file}    etcd {etcd}\n    ours {ours}")),
        Some(why) if etcd == ours => Some(format!(
            "{line}\n    both {etcd}, but the table expects a difference: {why}"
        )),
        _ => None,
    }
}

/// On a Kubernetes volume with an `fsGroup`, the data belongs to another user, and the group has
/// full access. The server uses such data and logs a warning. Once the server owns the files, it
/// makes them private.
#[test]
fn data_of_another_owner_is_used_as_it_is() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let data = dir.path().join("data");
    let change = |program: &str, to: &str| {
        let changed = Command::new(program).args(["-R", to]).arg(&data).status();
        changed.is_ok_and(|status| status.success())
    };
    let warns = |wrapper: &[String]| {
        let plan = Plan::new(Kind::Sternpost).data_dir(&data).under(wrapper);
        let mut target = plan.start();
        let log = target.log_text();
        target.stop();
        log.contains("can't make the data files private")
    };
    assert!(!warns(&[]));
    if !change("chown", "nobody") {
        return sternpost_conformance::skip("only root can change the owner of the data");
    }
    assert!(change("chmod", "u=rwX,g=rwX,o="));
    // Drop CAP_FOWNER, with which root could change the mode of files that it doesn't own.
    let wrapper = ["setpriv", "--bounding-set=-fowner"].map(str::to_owned);
    assert!(warns(&wrapper));
    assert!(change("chown", "root"));
    assert!(!warns(&[]));
    let mut readable = modes::readable_by_others(&data);
    readable.retain(|path| path.is_file());
    assert!(readable.is_empty(), "{readable:?}");
}
