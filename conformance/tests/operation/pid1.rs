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
        let children = format!("/proc/{0}/task/{0}/children", target.pid());
        let first = std::fs::read_to_string(children).expect("it is running");
        let sent = Command::new("kill").args(["-TERM", first.trim()]).status();
        assert!(sent.expect("kill is installed").success());
        let (status, last) = target.wait_end();
        assert_eq!(status.code(), Some(0), "{}: {last}", kind.name());
    }
}
