//! `--check-config` warns about files with which a server starts, but clients can't connect.

use std::process::Command;
use sternpost_conformance::binaries::sternpost;
use sternpost_conformance::tls::authority::Subject;
use sternpost_conformance::tls::pki::Pki;

/// Returns the log of a successful check.
fn check(flags: &[String]) -> String {
    let mut command = Command::new(sternpost());
    let output = command.arg("--check-config").args(flags).output();
    let output = output.expect("the server starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn only_an_expired_certificate_causes_a_warning() {
    let files = Pki::new();
    let subject = || Subject::member("server", &["127.0.0.1".to_owned()]);
    files.issue("valid", &subject());
    files.issue("expired", &subject().expired());
    for (client, peer) in [("valid", "expired"), ("expired", "valid")] {
        let log = check(&[
            files.flag("cert-file", &format!("{client}.crt")),
            files.flag("key-file", &format!("{client}.key")),
            files.flag("peer-cert-file", &format!("{peer}.crt")),
            files.flag("peer-key-file", &format!("{peer}.key")),
            "--listen-client-urls=https://127.0.0.1:0".to_owned(),
            "--advertise-client-urls=https://127.0.0.1:0".to_owned(),
        ]);
        for (side, state) in [("client", client), ("peer", peer)] {
            let has_warned = log.contains(&format!("certificate for {side} TLS has expired"));
            assert_eq!(has_warned, state == "expired", "{log}");
        }
    }
}

#[test]
fn only_a_password_with_outer_spaces_causes_a_warning() {
    let files = Pki::new();
    for (content, warns) in [("two words\r\n", false), ("word \n", true), (" word", true)] {
        files.write("password", content);
        let log = check(&[files.flag("sternpost-root-password-file", "password")]);
        assert_eq!(log.contains("are part of the password"), warns, "{log}");
    }
}

/// The errors come from the parser, from the checks of all flags, and from opening a file.
#[test]
fn every_error_is_text_on_stderr_whatever_the_log_settings() {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let log = format!("--log-outputs={}/log", dir.path().display());
    for (flag, why) in [
        ("--initial-cluster-state=NEW", "use new or existing"),
        ("word", "is not a valid flag"),
        ("--heartbeat-interval=0", "must be >0"),
        ("--sternpost-root-password-file=absent", "absent"),
    ] {
        let words = ["--check-config", &log, "--log-level=fatal", flag];
        let output = sternpost_conformance::command::run(&sternpost(), &words);
        let is_json = output.errors.contains('{');
        assert!(
            output.code != 0 && output.errors.contains(why) && !is_json,
            "{output:?}"
        );
    }
    assert!(!dir.path().join("log").exists());
}
