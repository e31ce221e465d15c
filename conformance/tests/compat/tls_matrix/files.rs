//! Writes certificates and keys of every kind to files, and runs programs that use those files.

use std::process::{Command, Stdio};
use std::sync::Arc;
use sternpost_conformance::binaries;
use sternpost_conformance::tls::authority::{Authority, Issued, Key, Subject};
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;

/// The host names and addresses of the servers.
const HERE: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// An address that no server or client in these tests has, for certificates that name the wrong
/// host.
const ELSEWHERE: &str = "10.255.255.1";

/// All files, and a client that every server accepts.
pub struct Files {
    /// The directory with the files.
    pub pki: Arc<Pki>,
    /// Credentials that every server accepts. A client that uses them doesn't verify the server's
    /// certificate.
    pub accepted_client: Credentials,
}

impl Files {
    pub fn new() -> Self {
        let pki = Pki::new();
        let here = HERE.map(str::to_owned);
        let server = Subject::member("server", &here);
        pki.issue("server", &server);
        pki.issue("expired-server", &server.clone().expired());
        pki.issue(
            "server-elsewhere",
            &Subject::member("server", &[ELSEWHERE.to_owned()]),
        );
        for (name, key) in [
            ("rsa", Key::Rsa),
            ("p384", Key::P384),
            ("p521", Key::P521),
            ("ed25519", Key::Ed25519),
        ] {
            pki.issue(name, &server.clone().with_key(key));
        }
        for name in ["rsa", "p384"] {
            pki.write_old_key(name, &format!("{name}-old.key"));
        }
        let good = pki.issue("good", &Subject::client("ops"));
        let here = pki.issue("here", &Subject::client("ops").named("localhost"));
        pki.issue("elsewhere", &Subject::client("ops").named(ELSEWHERE));
        pki.issue("expired", &Subject::client("ops").expired());
        pki.issue("for-servers", &Subject::client("ops").server_only());
        let revoked = pki.issue("revoked", &Subject::client("ops"));
        let list = pki.authority().revoke(&[&revoked]);
        pki.write("revoked.crl", list);
        write_untrusted_files(&pki, &good);
        Self {
            accepted_client: Credentials::accept_any_server(Some(&here)),
            pki: Arc::new(pki),
        }
    }

    /// Splits `text` into arguments, and replaces each `$name` with the path of that file.
    pub fn words(&self, text: &str) -> Vec<String> {
        let word = |word: &str| match word.split_once('$') {
            Some((before, name)) => format!("{before}{}", self.pki.path(name).display()),
            None => word.to_owned(),
        };
        text.split_whitespace().map(word).collect()
    }
}

/// Writes the files of an untrusted CA, and a certificate that this CA has signed.
fn write_untrusted_files(pki: &Pki, good: &Issued) {
    let other = Authority::new("somebody else");
    pki.write("strange-ca.crt", other.certificate());
    pki.write_pair("strange", &other.issue(&Subject::client("ops")));
    // A certificate that doesn't match its key.
    pki.write("mixed.crt", &good.certificate);
}

/// Runs a program with these arguments and returns whether it succeeded.
pub fn run(program: &str, words: &str) -> bool {
    let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    run_words(program, &words)
}

/// Like `run`, but the arguments are already split and may contain spaces.
pub fn run_words(program: &str, words: &[String]) -> bool {
    let path = match program {
        "etcdctl" => binaries::etcdctl(),
        other => other.into(),
    };
    let mut command = Command::new(path);
    command.args(words).stdin(Stdio::null());
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{program} is installed: {error}"));
    output.status.success()
}
