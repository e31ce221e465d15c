//! `/debug/pprof/` is served on the same URLs and to the same callers as in etcd.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;
use sternpost_conformance::port::ReservedPort;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::{http, wait};

const PROFILE: &str = "/debug/pprof/profile?seconds=1";
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn access_is_the_same() {
    // In parallel, because etcd may take five seconds to close each connection to its peer port.
    std::thread::scope(|scope| {
        for flag in [
            "--enable-pprof=true",
            "--enable-pprof=false",
            "--log-level=debug",
        ] {
            scope.spawn(move || {
                let ours = answers(Kind::Sternpost, flag);
                assert_eq!(ours, answers(Kind::Etcd, flag), "{flag}");
            });
        }
    });
}

#[test]
fn one_profile_runs_at_a_time_and_ends_with_its_client() {
    let target = Plan::new(Kind::Sternpost)
        .flag("--enable-pprof=true")
        .start();
    let mut client = http::connect(target.endpoint()).unwrap();
    let endless = format!("/debug/pprof/profile?seconds={}", u64::MAX);
    write!(client, "GET {endless} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    wait::until("the profile begins", LIMIT, || {
        handles_sigprof(target.pid()).then_some(())
    });
    let second = target.get(PROFILE);
    let in_use = "Could not enable CPU profiling: cpu profiling already in use\n";
    assert_eq!((second.status, second.body.as_str()), (500, in_use));
    drop(client);
    wait::until("the profiler is free", LIMIT, || {
        (target.get(PROFILE).status == 200).then_some(())
    });
}

fn answers(kind: Kind, flag: &str) -> Vec<String> {
    let metrics = ReservedPort::on("127.0.0.1");
    let target = Plan::new(kind)
        .flag(flag)
        .flag(&format!(
            "--listen-metrics-urls=http://{}",
            metrics.endpoint()
        ))
        .start();
    let mut answers = Vec::new();
    for endpoint in [
        target.endpoint(),
        &target.peer_endpoint(),
        &metrics.endpoint(),
    ] {
        for path in [
            "/debug/pprof",
            "/debug/pprof/",
            "/debug/pprof/nothing",
            PROFILE,
        ] {
            let answer = wait::until(path, LIMIT, || http::get(endpoint, path).ok());
            let headers = [
                "content-type",
                "content-disposition",
                "location",
                "x-go-pprof",
            ];
            let headers = headers.map(|name| answer.header(name));
            answers.push(format!("{path} {} {headers:?}", answer.status));
        }
    }
    answers
}

fn handles_sigprof(pid: u32) -> bool {
    let path = Path::new("/proc").join(pid.to_string()).join("status");
    let status = std::fs::read_to_string(path).expect("the server runs");
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:\t"));
    let mask = u64::from_str_radix(mask.expect("Linux has this line"), 16).expect("it is hex");
    mask & (1 << (libc::SIGPROF - 1)) != 0
}
