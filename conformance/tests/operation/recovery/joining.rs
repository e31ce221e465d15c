//! With authentication, only a process that knows a secret joins a cluster.

use super::hosts::{Hosts, poll};
use std::fs;
use sternpost_conformance::{binaries, command, process::Process};

const REFUSED: &str = "joining needs root's password";

fn etcdctl(hosts: &Hosts, line: &str) {
    let at = format!("--endpoints={}", hosts.endpoint(0));
    let words: Vec<&str> = line
        .split(' ')
        .chain([&*at, "--dial-timeout=60s", "--command-timeout=60s"])
        .collect();
    let output = command::run(&binaries::etcdctl(), &words);
    assert_eq!(output.code, 0, "{line}: {}", output.errors);
}

fn password(hosts: &Hosts, text: &str) -> String {
    fs::write(hosts.path(text), text).expect("the directory is ours");
    format!("--sternpost-root-password-file={}", hosts.path(text))
}

/// Starts a process that joins the first host.
fn start(hosts: &mut Hosts, nth: usize, flags: &[String]) {
    hosts.wipe(nth);
    hosts.launch(nth, &[&hosts.join(0..1), flags].concat());
}

/// A cluster of one whose root has the password `right`.
fn founded(flags: impl Fn(&Hosts) -> Vec<String>) -> Hosts {
    let mut hosts = Hosts::new();
    let flags = flags(&hosts);
    start(&mut hosts, 0, &flags);
    poll("the cluster serves", || hosts.is_ready(0));
    hosts
}

fn enable_authentication(hosts: &Hosts) {
    for line in [
        "user add root:right",
        "user grant-role root root",
        "auth enable",
    ] {
        etcdctl(hosts, line);
    }
}

fn assert_joins(hosts: &mut Hosts, nth: usize, flags: &[String]) {
    start(hosts, nth, flags);
    poll("the process joins", || hosts.is_ready(nth));
}

#[test]
fn a_well_known_token_needs_the_root_password() {
    let token = "--initial-cluster-token=etcd-cluster-k8s".to_owned();
    let mut hosts = founded(|_| vec![token.clone()]);
    enable_authentication(&hosts);
    let wrong = password(&hosts, "wrong");
    start(&mut hosts, 1, std::slice::from_ref(&token));
    start(&mut hosts, 2, &[token.clone(), wrong]);
    poll("all say why", || {
        (0..3).all(|nth| hosts.log(nth).contains(REFUSED))
    });
    let right = password(&hosts, "right");
    assert_joins(&mut hosts, 3, &[token, right]);
    assert!((1..3).all(|nth| !hosts.is_ready(nth) && !hosts.log(nth).contains("starting local")));
}

/// After a restore, root has the backup's password.
#[test]
fn the_password_in_the_members_file_counts_too() {
    let mut hosts = founded(|hosts| vec![password(hosts, "file")]);
    let at = format!("--endpoints={}", hosts.endpoint(0));
    let change = "echo changed | \"$0\" \"$1\" --user=root:file user passwd root --interactive=false \
        --dial-timeout=60s --command-timeout=60s";
    let program = binaries::etcdctl().display().to_string();
    assert_eq!(
        command::run("sh".as_ref(), &["-c", change, &program, &at]).code,
        0
    );
    for (nth, text) in [(1, "file"), (2, "changed")] {
        let flag = password(&hosts, text);
        assert_joins(&mut hosts, nth, &[flag]);
    }
}

/// The founder enables authentication only once it has a second voter.
#[test]
fn a_stranger_is_refused_before_authentication_is_on() {
    let mut hosts = Hosts::new();
    let flags = [
        password(&hosts, "right"),
        "--sternpost-cluster-size=2".to_owned(),
    ];
    start(&mut hosts, 0, &flags[..1]);
    poll("the cluster serves", || hosts.is_ready(0));
    etcdctl(&hosts, "auth disable --user=root:right");
    hosts.kill(0);
    hosts.launch(0, &[&hosts.join(0..1), &flags[..]].concat());
    start(&mut hosts, 1, &flags[1..]);
    poll("it is refused", || {
        hosts.log(0).contains("ignoring the process")
    });
    assert_joins(&mut hosts, 2, &flags);
    assert!(!hosts.is_ready(1));
}

#[test]
fn a_secret_token_is_enough() {
    let token = ["--initial-cluster-token=only-ours".to_owned()];
    let mut hosts = founded(|_| token.to_vec());
    enable_authentication(&hosts);
    assert_joins(&mut hosts, 1, &token);
}

#[test]
fn bitnamis_password_variable_stops_a_member_without_authentication() {
    let hosts = Hosts::new();
    let (host, log) = (hosts.host(0), hosts.path("log0"));
    let flags = [
        format!("--data-dir={}", hosts.volume(0)),
        format!("--listen-peer-urls=http://{host}:2380"),
        format!("--listen-client-urls=http://{host}:2379"),
        format!("--advertise-client-urls=http://{host}:2379"),
    ];
    let variables = [("ETCD_ROOT_PASSWORD".to_owned(), "secret".into())];
    let _process = Process::start(&hosts.program, &flags, &variables, log.as_ref());
    poll("it refuses", || {
        hosts.log(0).contains("but authentication is off")
    });
    assert!(!hosts.log(0).contains("ready to serve"));
}
