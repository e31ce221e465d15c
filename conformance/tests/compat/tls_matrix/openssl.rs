//! Creates certificate chains with openssl from short descriptions.
//!
//! A description is a list of words separated by `|`, or `.` for a default certificate:
//!
//! - `name=value` sets an extension, `name=` omits a default extension, and `bare` omits all
//!   default extensions.
//! - `-flag=value` is a flag of `openssl x509`.
//! - `key=` and `subject=` choose a key and a name.
//! - `by=` is the position of the issuer in the chain, by default the previous certificate.
//!   `by=self` makes the certificate self-signed.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use sternpost_conformance::tls::secrets;

/// Default extensions of CAs and leaves.
const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE|keyUsage=critical,keyCertSign,cRLSign|subjectKeyIdentifier=hash";
const LEAF: &str = "basicConstraints=critical,CA:FALSE|keyUsage=critical,digitalSignature|extendedKeyUsage=clientAuth,serverAuth|subjectAltName=DNS:localhost,IP:127.0.0.1";
/// Names of the default keys, by position in the chain. All chains share them.
const KEYS: [&str; 5] = ["first", "second", "third", "fourth", "fifth"];
/// Sections of the openssl config file, for extensions that refer to a section by name.
const SECTIONS: &str = "\n[directory]\nO=conformance\n[unused]\n";

/// The directory for all files.
pub struct CertificateFactory {
    dir: PathBuf,
}

/// A certificate and its key, as PEM.
#[derive(Clone, Debug)]
pub struct CreatedCertificate {
    pub certificate: String,
    pub key: String,
    files: [PathBuf; 2],
}

impl CertificateFactory {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// Creates a chain with one certificate for each description, from the root to the leaf.
    pub fn chain(&self, name: &str, descriptions: &[&str]) -> Vec<CreatedCertificate> {
        let mut made: Vec<CreatedCertificate> = Vec::new();
        for (depth, description) in descriptions.iter().enumerate() {
            let is_leaf = depth + 1 == descriptions.len();
            let usual = if is_leaf { LEAF } else { AUTHORITY };
            let mut words = BTreeMap::new();
            for word in usual.split('|').chain(description.split('|')) {
                match word.split_once('=') {
                    None if ["", ".", "trusted"].contains(&word) => {}
                    None if word == "bare" => words.clear(),
                    None => drop(words.insert(word, "")),
                    Some((name, value)) => drop(words.insert(name, value)),
                }
            }
            let issuer = match words.remove("by") {
                Some(by) => by.parse().ok(),
                None => depth.checked_sub(1),
            };
            let issuer = issuer.map(|issuer: usize| made[issuer].clone());
            words.entry("key").or_insert(KEYS[depth]);
            let place = format!("{}-{depth}", name.replace(' ', "-"));
            made.push(self.certificate(&place, &words, issuer.as_ref()));
        }
        made
    }

    fn certificate(
        &self,
        name: &str,
        words: &BTreeMap<&str, &str>,
        issuer: Option<&CreatedCertificate>,
    ) -> CreatedCertificate {
        let file = |end: &str| self.dir.join(format!("{name}.{end}"));
        let subject = words
            .get("subject")
            .map_or(name, |subject| subject)
            .to_owned();
        let key = self.key(words["key"]);
        let mut request = Command::new("openssl");
        request.args(["req", "-new", "-subj", &format!("/CN={subject}"), "-key"]);
        run(request.arg(&key).arg("-out").arg(file("csr")));
        let is_flag = |name: &str| name.starts_with('-') || ["key", "subject"].contains(&name);
        let extensions = words
            .iter()
            .filter(|(name, value)| !is_flag(name) && !value.is_empty());
        let extensions: String = extensions
            .map(|(name, value)| format!("{name}={value}\n"))
            .collect();
        let mut sign = Command::new("openssl");
        sign.args(["x509", "-req", "-in"]).arg(file("csr"));
        match issuer {
            Some(issuer) => {
                let [certificate, key] = &issuer.files;
                sign.arg("-CA").arg(certificate).arg("-CAkey").arg(key);
            }
            None => {
                sign.arg("-signkey").arg(&key);
            }
        }
        // Without extensions openssl creates a certificate of version 1.
        if !extensions.is_empty() {
            fs::write(file("ext"), extensions + SECTIONS).expect("the directory is ours");
            sign.arg("-extfile").arg(file("ext"));
        }
        for (flag, value) in words.iter().filter(|(name, _)| name.starts_with('-')) {
            for value in value.split(';') {
                sign.arg(flag)
                    .args(Some(value).filter(|value| !value.is_empty()));
            }
        }
        for (flag, value) in [("-days", "30"), ("-set_serial", "0x1234567890")] {
            if !words.contains_key(flag) {
                sign.args([flag, value]);
            }
        }
        run(sign.arg("-out").arg(file("crt")));
        CreatedCertificate {
            certificate: fs::read_to_string(file("crt")).expect("it was just written"),
            key: fs::read_to_string(&key).expect("it was just written"),
            files: [file("crt"), key],
        }
    }

    /// Returns the path of a key, and creates the key if necessary. `name` determines the key's
    /// algorithm.
    fn key(&self, name: &str) -> PathBuf {
        let path = self.dir.join(format!("{name}.key"));
        if path.exists() {
            return path;
        }
        let words: &[&str] = match name {
            "rsa" => &["RSA", "-pkeyopt", "rsa_keygen_bits:2048"],
            "ed25519" => &["ED25519"],
            "p384" => &["EC", "-pkeyopt", "ec_paramgen_curve:P-384"],
            "p521" => &["EC", "-pkeyopt", "ec_paramgen_curve:P-521"],
            _ => &["EC", "-pkeyopt", "ec_paramgen_curve:P-256"],
        };
        let mut generate = Command::new("openssl");
        generate.args(["genpkey", "-algorithm"]).args(words);
        run(generate.arg("-out").arg(&path));
        secrets::note(&fs::read_to_string(&path).expect("it was just written"));
        path
    }
}

/// # Panics
/// When openssl fails.
fn run(command: &mut Command) {
    let output = command.output().expect("openssl is installed");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {stderr}");
}
