//! A directory with the certificates of an authority, and the server flags that refer to these
//! files.

use super::authority::{Authority, Issued, Key, Subject};
use super::credentials::Credentials;
use super::secrets;
use rcgen::KeyPair;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use tempfile::TempDir;

/// The key that signs authentication tokens. It is shared by all tests, because generating an RSA
/// key is slow.
static TOKEN_KEY: LazyLock<KeyPair> = LazyLock::new(|| Key::Rsa.generate());
/// Names and addresses of loopback connections.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A directory with the authority's `ca.crt` and other files.
pub struct Pki {
    dir: TempDir,
    authority: Authority,
}

impl Default for Pki {
    fn default() -> Self {
        Self::new()
    }
}

impl Pki {
    /// Creates an authority and the directory.
    ///
    /// # Panics
    /// When the temporary directory can't be written.
    #[must_use]
    pub fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("pki-").tempdir();
        let pki = Self {
            dir: dir.expect("the temporary directory is writable"),
            authority: Authority::new("conformance"),
        };
        pki.write("ca.crt", pki.authority.certificate());
        pki
    }

    /// The certificate authority.
    #[must_use]
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The path of a file.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes or replaces a file atomically, so that a server never reads a partly written file.
    ///
    /// # Panics
    /// When the directory can't be written.
    pub fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        let next = self.path(&format!("{name}.next"));
        fs::write(&next, text).expect("the directory is ours");
        fs::rename(next, self.path(name)).expect("the directory is ours");
    }

    /// Writes a certificate and its key: `name.crt` and `name.key`.
    pub fn write_pair(&self, name: &str, issued: &Issued) {
        self.write(&format!("{name}.key"), &issued.key);
        self.write(&format!("{name}.crt"), &issued.certificate);
    }

    /// Converts the key in `name.key` from PKCS#8 to OpenSSL's traditional format (PKCS#1 for RSA,
    /// SEC1 for ECDSA), and writes the result to the file `to`.
    ///
    /// # Panics
    /// When openssl is not installed, or fails.
    pub fn write_old_key(&self, name: &str, to: &str) {
        let mut convert = Command::new("openssl");
        convert.args(["pkey", "-traditional", "-in"]);
        convert.arg(self.path(&format!("{name}.key")));
        let key = convert.output().expect("openssl is installed");
        assert!(key.status.success(), "openssl converts a key");
        secrets::note(&String::from_utf8_lossy(&key.stdout));
        self.write(to, key.stdout);
    }

    /// Issues a certificate and writes it.
    pub fn issue(&self, name: &str, subject: &Subject) -> Issued {
        let issued = self.authority.issue(subject);
        self.write_pair(name, &issued);
        issued
    }

    /// Credentials of a client with this common name.
    #[must_use]
    pub fn client(&self, common_name: &str) -> Credentials {
        let issued = self.authority.issue(&Subject::client(common_name));
        Credentials::secured(&[self.authority.certificate()], Some(&issued))
    }

    /// Formats `--FLAG=PATH`, where `PATH` is the path of the file `name` in this directory.
    #[must_use]
    pub fn flag(&self, flag: &str, name: &str) -> String {
        format!("--{flag}={}", self.path(name).display())
    }

    /// Issues a certificate for a member on these hosts. Returns the flags that enable mutual TLS
    /// for clients and peers.
    #[must_use]
    pub fn mutual(&self, hosts: impl IntoIterator<Item = String>) -> Vec<String> {
        let hosts = hosts.into_iter();
        let hosts = hosts.map(|host| host.trim_matches(['[', ']']).to_owned());
        let mut hosts: Vec<String> = hosts.collect();
        hosts.extend(LOOPBACK.map(str::to_owned));
        hosts.sort();
        hosts.dedup();
        self.issue("member", &Subject::member("member", &hosts));
        vec![
            self.flag("cert-file", "member.crt"),
            self.flag("key-file", "member.key"),
            self.flag("trusted-ca-file", "ca.crt"),
            "--client-cert-auth=true".to_owned(),
            self.flag("peer-cert-file", "member.crt"),
            self.flag("peer-key-file", "member.key"),
            self.flag("peer-trusted-ca-file", "ca.crt"),
            "--peer-client-cert-auth=true".to_owned(),
        ]
    }

    /// Writes the key for JSON Web Tokens. Returns the `--auth-token` flag in the form that etcd's
    /// distribution packages use.
    #[must_use]
    pub fn tokens(&self, ttl: &str) -> String {
        let key = TOKEN_KEY.serialize_pem();
        secrets::note(&key);
        self.write("token.pem", key);
        self.write("token.pub", TOKEN_KEY.public_key_pem());
        let key = self.path("token.pem");
        format!(
            "--auth-token=jwt,priv-key={},sign-method=RS256,ttl={ttl}",
            key.display()
        )
    }

    /// The key that [`Self::tokens`] writes.
    #[must_use]
    pub fn token_key(&self) -> &'static KeyPair {
        &TOKEN_KEY
    }
}
