//! Runs test programs for published client libraries of several languages.
//!
//! A test program is a directory with an executable `run`, which builds what it needs below `bin/`
//! and connects to the server given in etcdctl's environment variables. It prints a line for each
//! feature it has tested, and exits with an error at the first failure.

use crate::binaries::{self, Kind};
use crate::environment::security::Security;
use crate::target::{Plan, Target};
use crate::tls::authority::Subject;
use crate::tls::credentials::Credentials;
use crate::tls::pki::Pki;
use std::ffi::OsString;
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;

/// The name and password of the user who has all permissions when authentication is enabled.
const USER: &str = "root:conformance";

/// A running server, and the environment variables that etcdctl and the test programs use to
/// connect.
pub struct LibraryServer {
    target: Target,
    _socket_dir: Option<TempDir>,
    how: &'static str,
    variables: Vec<(&'static str, OsString)>,
}

impl LibraryServer {
    /// Starts a server without TLS or authentication.
    #[must_use]
    pub fn plaintext(kind: Kind) -> Self {
        let target = Target::fresh(kind);
        let variables = vec![("ETCDCTL_ENDPOINTS", url(&target))];
        Self {
            target,
            _socket_dir: None,
            how: "without TLS or authentication",
            variables,
        }
    }

    /// Starts a server that clients reach over a Unix domain socket.
    ///
    /// # Panics
    /// When the directory for the socket can't be created.
    #[must_use]
    pub fn on_a_socket(kind: Kind) -> Self {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let path = dir.path().join("etcd.sock");
        let endpoint = format!("unix://{}", path.display());
        Self {
            target: Plan::new(kind).socket(&path).start(),
            _socket_dir: Some(dir),
            how: "on a socket file",
            variables: vec![("ETCDCTL_ENDPOINTS", endpoint.into())],
        }
    }

    /// Starts a server with mutual TLS and password authentication.
    #[must_use]
    pub fn with_tls(kind: Kind) -> Self {
        let files = Arc::new(Pki::new());
        // The JSON gateway rejects clients whose certificate has a common name, and Java rejects a
        // certificate without any name. This certificate therefore has only a subject alternative
        // name.
        let subject = Subject::client("").named("conformance");
        let client = files.issue("client", &subject);
        let credentials = Credentials::secured(&[files.authority().certificate()], Some(&client));
        let mut flags = files.mutual([]);
        flags.push("--bcrypt-cost=4".to_owned());
        let security = Security::by(&files, flags, credentials);
        let target = Plan::new(kind).secured(&security).start();
        let mut served = Self {
            _socket_dir: None,
            how: "with a certificate and a password",
            variables: vec![
                ("ETCDCTL_ENDPOINTS", url(&target)),
                ("ETCDCTL_CACERT", files.path("ca.crt").into()),
                ("ETCDCTL_CERT", files.path("client.crt").into()),
                ("ETCDCTL_KEY", files.path("client.key").into()),
            ],
            target,
        };
        let add_user = ["user", "add", USER];
        let grant_role = ["user", "grant-role", "root", "root"];
        served.run(Command::new(binaries::etcdctl()).args(add_user));
        served.run(Command::new(binaries::etcdctl()).args(grant_role));
        served.run(Command::new(binaries::etcdctl()).args(["auth", "enable"]));
        served.variables.push(("ETCDCTL_USER", USER.into()));
        served
    }

    /// Runs the test program in `dir`, a path relative to this crate, and prints its output.
    ///
    /// # Panics
    /// When the program fails.
    pub fn try_library(&self, dir: &str) {
        let dir = binaries::conformance_dir().join(dir);
        let text = self.run(Command::new(dir.join("run")).current_dir(&dir));
        println!("{}, {}:\n{text}", self.target.name(), self.how);
    }

    fn run(&self, command: &mut Command) -> String {
        let variables = self.variables.iter().map(|(name, value)| (name, value));
        let output = command.envs(variables).output();
        let output = output.unwrap_or_else(|error| panic!("{command:?} does not start: {error}"));
        let text = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        let name = self.target.name();
        assert!(
            output.status.success(),
            "{name}: {command:?}:\n{text}{errors}"
        );
        text.into_owned()
    }
}

fn url(target: &Target) -> OsString {
    target.credentials().url(target.endpoint()).into()
}
