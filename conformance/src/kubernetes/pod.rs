//! Starts a server with the static pod manifest that kubeadm writes for etcd. Only the program and
//! the host's paths are replaced; flags, certificates and probes are the original ones.

use crate::binaries::Kind;
use crate::process::Process;
use crate::tls::authority::{Key, Subject};
use crate::tls::pki::Pki;
use crate::{http, wait};
use serde_yaml_ng::Value;
use std::path::Path;
use std::time::Duration;

const MANIFEST: &str = include_str!("../../testdata/kubeadm-etcd.yaml");
/// Directories inside the pod, as named in the manifest.
const CERTIFICATES: &str = "/etc/kubernetes/pki/etcd";
const DATA: &str = "/var/lib/etcd";
/// The address of the node in the manifest.
pub const NODE: &str = "127.0.0.10";
const LIMIT: Duration = Duration::from_secs(30);

/// A running pod. It uses the ports in the manifest, so each pod needs its own network namespace.
pub struct Pod {
    process: Process,
    container: Value,
}

impl Pod {
    /// Starts the pod with a server of the given kind. `files` holds the [`certificates`], and
    /// `data` is the node's data directory. The directory may contain the data of an earlier pod.
    ///
    /// # Panics
    /// When the server does not become ready.
    #[must_use]
    pub fn start(kind: Kind, files: &Pki, data: &Path) -> Self {
        let mut manifest: Value = serde_yaml_ng::from_str(MANIFEST).expect("it is YAML");
        let container = std::mem::take(&mut manifest["spec"]["containers"][0]);
        let words = container["command"].as_sequence();
        let words = words.expect("it has a command").iter();
        let certificates = files.path("").display().to_string();
        let data_dir = data.join("etcd").display().to_string();
        let flags = words.skip(1).map(|word| {
            let word = word.as_str().expect("words are text");
            word.replace(CERTIFICATES, certificates.trim_end_matches('/'))
                .replace(DATA, &data_dir)
        });
        let flags: Vec<String> = flags.collect();
        let process = Process::start(&kind.program(), &flags, &[], &data.join("log"));
        assert!(process.wait_ready(LIMIT), "{kind:?} is not ready");
        Self { process, container }
    }

    /// Waits until the startup, liveness and readiness probes pass. Sends them as a kubelet does.
    ///
    /// # Panics
    /// When a probe keeps failing.
    pub fn wait_healthy(&self) {
        for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
            wait::until(probe, LIMIT, || {
                let get = &self.container[probe]["httpGet"];
                let host = get["host"].as_str()?;
                let address = format!("{host}:{}", get["port"].as_u64()?);
                let page = http::get(&address, get["path"].as_str()?).ok()?;
                (200..400).contains(&page.status).then_some(())
            });
        }
    }

    /// Stops the server with SIGTERM, as a kubelet does.
    ///
    /// # Panics
    /// When the server does not exit.
    pub fn stop(&mut self) {
        self.process.stop();
    }
}

/// The certificates that `kubeadm init` creates. Their keys are RSA keys in PKCS#1 format, and the
/// member certificates are also valid as client certificates.
#[must_use]
pub fn certificates() -> Pki {
    let files = Pki::new();
    let hosts = ["node-1", "localhost", NODE, "127.0.0.1", "::1"].map(str::to_owned);
    let member = Subject::member("node-1", &hosts).with_key(Key::Rsa);
    let client = |name| Subject::client(name).with_key(Key::Rsa);
    for (name, subject) in [
        ("server", member.clone()),
        ("peer", member),
        (
            "apiserver-etcd-client",
            client("kube-apiserver-etcd-client"),
        ),
        ("healthcheck-client", client("kube-etcd-healthcheck-client")),
    ] {
        files.issue(name, &subject);
        files.write_old_key(name, &format!("{name}.key"));
    }
    files
}
