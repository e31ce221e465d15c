//! Runs the `sh` blocks of `docs/start/three-hosts.md`. Only the first block, which sets the
//! variables, is replaced.
//!
//! A host is a loopback address and a directory. The hosts' paths are relative to that directory,
//! and small scripts stand in for `ssh`, `sudo` and systemd.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::time::Duration;
use sternpost_conformance::binaries::{self, Kind};
use sternpost_conformance::cluster::Addresses;
use sternpost_conformance::cluster::member::{CLIENT_PORT, PEER_PORT};
use sternpost_conformance::command::answer;
use sternpost_conformance::process::Process;

/// Limit for the whole page; long enough for a very busy machine.
const LIMIT: Duration = Duration::from_secs(120);

const STAND_INS: [(&str, &str); 3] = [
    (
        "ssh",
        r#"[ "$1" != -n ] || shift; cd "$(dirname "$0")/../$1" && exec sh -c "$2""#,
    ),
    ("sudo", r#"[ "$1" != -u ] || shift 2; exec "$@""#),
    ("systemctl", r#"[ "$1" != restart ] || touch started"#),
];

/// The unit of the host in the directory `$0`: once `systemctl` has started it, it runs the server
/// `$1` with the variables of its environment file.
const UNIT: &str =
    r#"cd "$0"; until [ -e started ]; do sleep 0.1; done; set -a; . ./settings; exec "$1""#;

/// Checks the page's claims, in the shell that has run its commands.
const CHECKS: &str = r#"
refused() { if said=$("${@:2}" 2>&1); then return 1; fi; echo "$said"; [[ $said == *"$1"* ]]; }
[ "$(etcdctl member list | grep -c ', started, m[123], https://')" = 3 ]
[ "$(etcdctl get /app/greeting --print-value-only)" = hello ]
ETCDCTL_CERT=app.crt ETCDCTL_KEY=app.key refused 'permission denied' etcdctl put /other 1

get() { curl -sS --noproxy '*' --cacert ca.crt "https://$HOST1:$1/version" "${@:2}"; }
get "$CLIENT_PORT" --cert app.crt --key app.key
refused curl: get "$CLIENT_PORT"
get "$PEER_PORT" --cert m2/member.crt --key m2/member.key
refused curl: get "$PEER_PORT" --cert app.crt --key app.key

# A busy machine may cause findings, such as a slow disk. They have the exit code 1.
sternpost doctor --cluster || [ $? = 1 ]
"#;

#[test]
fn the_page_sets_up_a_cluster_with_tls_users_and_backups() {
    let temporary = tempfile::tempdir().expect("the temporary directory is writable");
    let dir = temporary.path();
    let addresses = Addresses::loopback();
    let hosts = [0, 1, 2].map(|nth| addresses.host(nth));
    install_programs(&dir.join("bin"));
    let backups = dir.join("backups");
    fs::create_dir(&backups).expect("the directory is new");
    let mut members = hosts.each_ref().map(|host| start_unit(&dir.join(host)));

    let account = fs::metadata(dir).expect("the directory exists").uid();
    let commands = commands(&[
        ("HOST1", &hosts[0]),
        ("HOST2", &hosts[1]),
        ("HOST3", &hosts[2]),
        ("BACKUPS", &text(&backups)),
        ("CLIENT_PORT", &CLIENT_PORT.to_string()),
        ("PEER_PORT", &PEER_PORT.to_string()),
        ("ACCOUNT", &account.to_string()),
        ("DATA", "data"),
        ("CERTS", "certs"),
        ("SETTINGS", "settings"),
        ("WORK", &text(&dir.join("work"))),
    ]);
    let script = format!("exec >&2; set -euxo pipefail; PATH=$0:$PATH\n{commands}{CHECKS}");
    let words = ["-c".to_owned(), script, text(&dir.join("bin"))];
    let mut shell = Process::start(Path::new("bash"), &words, &[], &dir.join("log"));
    assert!(shell.wait_end(LIMIT).success(), "a command has failed");

    // A member archives its last changes when it stops.
    for member in &mut members {
        member.stop();
    }
    let url = text(&backups);
    let extract = [
        "backup",
        "extract",
        "--url",
        &url,
        "--prefix=/app/",
        "--as=commands",
    ];
    let keys = answer(Kind::Sternpost, &extract);
    assert!(keys.contains("/app/greeting"), "{keys}");
}

/// The page's commands, with these values for its variables.
fn commands(variables: &[(&str, &str)]) -> String {
    let page = binaries::root().join("docs/start/three-hosts.md");
    let page = fs::read_to_string(page).expect("the page exists");
    let blocks = page.split("```sh\n").skip(1);
    let mut blocks = blocks.map(|rest| rest.split_once("```").expect("the block ends").0);
    let first = blocks.next().expect("the page has commands").lines();
    let replaced = first.map(|line| {
        let (name, _) = line.split_once('=').expect("the line sets a variable");
        let found = variables.iter().find(|(known, _)| *known == name);
        let (_, value) = found.unwrap_or_else(|| panic!("the test has no value for {name}"));
        format!("{name}='{value}'\n")
    });
    replaced.chain(blocks.map(str::to_owned)).collect()
}

fn install_programs(bin: &Path) {
    fs::create_dir(bin).expect("the directory is new");
    symlink(binaries::sternpost(), bin.join("sternpost")).expect("the name is new");
    symlink(binaries::etcdctl(), bin.join("etcdctl")).expect("the name is new");
    for (name, script) in STAND_INS {
        let path = bin.join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("the directory is ours");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
    }
}

fn start_unit(host: &Path) -> Process {
    fs::create_dir(host).expect("the directory is new");
    let server = text(&binaries::sternpost());
    let words = ["-c".to_owned(), UNIT.to_owned(), text(host), server];
    Process::start(Path::new("sh"), &words, &[], &host.join("log"))
}

fn text(path: &Path) -> String {
    path.display().to_string()
}
