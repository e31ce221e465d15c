//! A server that is PID 1 of its container.

use std::process::Command;
use sternpost_conformance::target::{Kind, Plan};

/// etcd exits with 0 on SIGTERM if it is the first process of a container, and with 143 otherwise.
/// Container runtimes report any code other than 0 as a failure.
#[test]
fn pid_1_exits_with_0_on_sigterm() {
    for kind in [Kind::Etcd, Kind::Sternpost] {
        let words = ["unshare", "--pid", "--fork", "--kill-child"].map(str::to_owned);
        let mut target = match Plan::new(kind).under(&words).try_start() {
            Ok(target) => target,
            Err(log) if log.contains("unshare") => {
                sternpost_conformance::skip(&format!("a PID namespace needs root: {log}"));
                return;
            }
            Err(log) => panic!("{log}"),
        };
        terminate_child_of(target.pid());
        let (status, last) = target.wait_end();
        assert_eq!(status.code(), Some(0), "{}: {last}", kind.name());
    }
}

#[test]
fn pid_1_exits_on_sigterm_while_it_starts() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|it| it.success()) {
        return sternpost_conformance::skip("a PID namespace needs root");
    }
    // The start hangs while it reads its configuration from this pipe.
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("config");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let mut command = unshare();
    command.arg(sternpost_conformance::binaries::sternpost());
    let mut parent = command.arg("--config-file").arg(&pipe).spawn().unwrap();
    let mut writer = std::fs::File::create(&pipe).unwrap();
    // A server that ignores the signal goes on to refuse this.
    std::io::Write::write_all(&mut writer, b"{").unwrap();
    terminate_child_of(parent.id());
    drop(writer);
    assert_eq!(parent.wait().unwrap().code(), Some(0));
}

fn terminate_child_of(parent: u32) {
    let children = format!("/proc/{parent}/task/{parent}/children");
    let first = std::fs::read_to_string(children).expect("it is running");
    let sent = Command::new("kill").args(["-TERM", first.trim()]).status();
    assert!(sent.expect("kill is installed").success());
}
