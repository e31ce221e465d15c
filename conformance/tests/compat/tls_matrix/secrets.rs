//! Checks that secrets never appear in the log. The tests start servers with damaged keys and with
//! misplaced passwords. After a server has exited, they search its log for those keys and
//! passwords.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use sternpost_conformance::binaries::sternpost;
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::process::Process;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::tls::authority::Subject;
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::tls::secrets;
use sternpost_conformance::wait;

const PASSWORD: &str = "canary-Passw0rd";
const LIMIT: Duration = Duration::from_secs(30);
/// Command lines that are rejected. `DIR` is the directory of the files. The key in `joined.key`
/// has a backslash and an `n` for each line break.
const REFUSED: [&str; 9] = [
    "--cert-file=DIR/server.crt --key-file=DIR/joined.key --listen-client-urls=https://127.0.0.1:0 --advertise-client-urls=https://127.0.0.1:0",
    "--check-config --cert-file=DIR/server.crt --key-file=DIR/joined.key --listen-client-urls=https://127.0.0.1:0 --advertise-client-urls=https://127.0.0.1:0",
    "--peer-cert-file=DIR/joined.key --peer-key-file=DIR/joined.key --listen-peer-urls=https://127.0.0.1:0",
    "--auth-token=jwt,priv-key=DIR/joined.key,sign-method=RS256",
    "--auth-token=PASSWORD",
    "--auth-token=jwt,PASSWORD",
    "--listen-client-urls=http://root:PASSWORD@127.0.0.1:0/path --advertise-client-urls=http://127.0.0.1:0",
    "--initial-cluster=default=http://root:PASSWORD@127.0.0.1:0",
    "migrate --from 127.0.0.1:1 --data-dir DIR/copy --cacert DIR/server.crt --cert DIR/server.crt --key DIR/joined.key",
];

#[test]
fn no_log_contains_a_key_or_a_password() {
    let files = Arc::new(Pki::new());
    let here = ["127.0.0.1".to_owned()];
    let server = files.issue("server", &Subject::member("server", &here));
    let joined = server.key.replace('\n', r"\n");
    files.write("joined.key", &joined);
    secrets::note(PASSWORD);
    let dir = files.path("").display().to_string();
    for (nth, line) in REFUSED.iter().enumerate() {
        let line = line.replace("DIR/", &dir).replace("PASSWORD", PASSWORD);
        let mut words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        if words[0] != "migrate" {
            words.push(format!("--data-dir={dir}data"));
        }
        let log = files.path(&format!("{nth}.log"));
        let mut process = Process::start(&sternpost(), &words, &[], &log);
        assert!(!process.wait_end(LIMIT).success(), "{line}");
        assert!(!process.last_line().is_empty(), "{line}");
        // Rule out a usage error, which would stop the program before it reads the secret.
        let has_read_key = process.last_line().contains("joined.key");
        assert!(has_read_key || words[0] != "migrate", "{line}");
    }

    let flags = vec![
        files.flag("cert-file", "server.crt"),
        files.flag("key-file", "server.key"),
        format!("--discovery-password={PASSWORD}"),
    ];
    let security = Security::by(&files, flags, Credentials::accept_any_server(None));
    let variables = vec![("ETCD_USER_PASSWORD".to_owned(), PathBuf::from(PASSWORD))];
    let plan = Plan::new(Kind::Sternpost).environment(variables);
    let mut target = plan.without_fsync().secured(&security).start();
    files.write("server.key", &joined);
    wait::until("a key error in the log", LIMIT, || {
        // Send a request, because each TLS handshake makes the server check its key files for
        // changes.
        let page = target.credentials().get(target.endpoint(), "/health");
        assert!(page.is_ok(), "the last good key stays: {page:?}");
        target.log_text().contains("can't be used").then_some(())
    });
    target.stop();
}
