//! Runs the container of a pod specification, with its volumes, secrets and variables.

use super::manifests::{Manifests, items, text};
use crate::binaries;
use crate::process::{Process, ProcessIsolation};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use std::os::unix::fs::chown;
use std::{
    fs,
    os::fd::RawFd,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

const WRITABLE: &str = "the temporary directory is writable";

/// Starts containers, and holds the files of all pods.
pub struct Kubelet {
    dir: TempDir,
    /// `host:port` of the API server.
    api_server: String,
}

impl Kubelet {
    /// Creates a kubelet whose pods reach the API server with these credentials.
    pub fn new(api_server: &str, ca: &str, token: &str) -> Self {
        let kubelet = Self {
            dir: TempDir::new().expect(WRITABLE),
            api_server: api_server.to_owned(),
        };
        for (file, content) in [("ca.crt", ca), ("token", token), ("namespace", "default")] {
            kubelet.write("account", file, content);
        }
        kubelet.write("etc", "nsswitch.conf", "hosts: files\n");
        kubelet.write("etc", "host.conf", "multi on\n");
        kubelet
    }

    /// Returns the path of a subdirectory such as `secrets/NAME` or `claims/NAME`. Creates the
    /// directory if it is missing.
    pub fn dir(&self, name: &str) -> PathBuf {
        let dir = self.dir.path().join(name);
        fs::create_dir_all(&dir).expect(WRITABLE);
        dir
    }

    /// Replaces a file atomically. One such file is `etc/hosts`, which pods use to resolve names.
    pub fn write(&self, dir: &str, file: &str, content: impl AsRef<[u8]>) {
        let dir = self.dir(dir);
        fs::write(dir.join(".new"), content).expect(WRITABLE);
        fs::rename(dir.join(".new"), dir.join(file)).expect(WRITABLE);
    }

    /// Writes every Secret in `manifests` to disk, so that pods can use it.
    pub fn add_secrets(&self, manifests: &Manifests) {
        for secret in manifests.all("Secret") {
            let dir = format!("secrets/{}", text(&secret["metadata"]["name"]));
            for (key, value) in secret["data"].as_object().expect("a secret has data") {
                self.write(
                    &dir,
                    key,
                    BASE64_STANDARD.decode(text(value)).expect("Base64"),
                );
            }
        }
    }

    /// The standard error of all containers of a pod.
    pub fn log(&self, pod: &str) -> String {
        fs::read_to_string(self.dir("logs").join(pod)).unwrap_or_default()
    }

    /// Starts the first container of the pod `spec` in the network namespace `network`. If
    /// `network` is `None`, the container runs in the caller's namespace.
    pub fn start(&self, spec: &Value, pod: &str, address: &str, network: Option<RawFd>) -> Process {
        let container = &spec["containers"][0];
        let user = container["securityContext"]["runAsUser"]
            .as_u64()
            .expect("a user") as u32;
        let shell = [
            "--mount",
            "--uts",
            "sh",
            "-c",
            include_str!("container.sh"),
            "sh",
        ];
        let mut words: Vec<String> = shell.map(str::to_owned).into();
        words.extend([
            self.dir("root").display().to_string(),
            pod.to_owned(),
            user.to_string(),
        ]);
        for (source, target) in self.mounts(spec, pod, user) {
            words.extend([source.display().to_string(), target.to_owned()]);
        }
        words.push("--".to_owned());
        let variables = self.variables(container, pod, address);
        words.extend(
            variables
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        words.extend(items(&container["command"]).map(|word| expand(text(word), &variables)));
        let isolation = ProcessIsolation {
            network,
            is_pid_one: true,
            descriptors: None,
        };
        Process::start_in(
            isolation,
            Path::new("unshare"),
            &words,
            &[],
            &self.dir("logs").join(pod),
        )
    }

    fn mounts<'a>(&self, spec: &'a Value, pod: &str, user: u32) -> Vec<(PathBuf, &'a str)> {
        let server = if spec["containers"][0]["image"] == "sternpost:previous" {
            binaries::previous_release()
        } else {
            binaries::sternpost()
        };
        let mut mounts = vec![
            (self.dir("etc"), "/etc"),
            (server, "/usr/local/bin/sternpost"),
            (binaries::etcdctl(), "/usr/local/bin/etcdctl"),
            (binaries::etcd(), "/usr/local/bin/reference"),
        ];
        if spec["automountServiceAccountToken"] == true {
            mounts.push((
                self.dir("account"),
                "/var/run/secrets/kubernetes.io/serviceaccount",
            ));
        }
        for mount in items(&spec["containers"][0]["volumeMounts"]) {
            let name = text(&mount["name"]);
            let volume = items(&spec["volumes"]).find(|volume| volume["name"] == name);
            let claim = volume.and_then(|it| it["persistentVolumeClaim"]["claimName"].as_str());
            let source = self.dir(
                &match volume.map(|it| it["secret"]["secretName"].as_str()) {
                    Some(Some(secret)) => format!("secrets/{secret}"),
                    Some(None) => claim.map_or_else(
                        || format!("empty/{pod}/{name}"),
                        |it| format!("claims/{it}"),
                    ),
                    None => format!("claims/{name}-{pod}"),
                },
            );
            chown(&source, Some(user), Some(user)).expect("the test runs as root");
            mounts.push((source, text(&mount["mountPath"])));
        }
        mounts
    }

    fn variables<'a>(
        &self,
        container: &'a Value,
        pod: &str,
        address: &str,
    ) -> Vec<(&'a str, String)> {
        let (host, port) = self.api_server.rsplit_once(':').expect("it has a port");
        let mut all = vec![
            ("KUBERNETES_SERVICE_HOST", host.to_owned()),
            ("KUBERNETES_SERVICE_PORT", port.to_owned()),
        ];
        for variable in items(&container["env"]) {
            let secret = &variable["valueFrom"]["secretKeyRef"];
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => pod.to_owned(),
                Some("status.podIP") => address.to_owned(),
                _ if secret.is_object() => {
                    let dir = self.dir("secrets").join(text(&secret["name"]));
                    fs::read_to_string(dir.join(text(&secret["key"]))).expect("the secret exists")
                }
                _ => expand(text(&variable["value"]), &all),
            };
            all.push((text(&variable["name"]), value));
        }
        all
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!(
                "the pods' logs and volumes are in {}",
                self.dir.path().display()
            );
        }
    }
}

fn expand(text: &str, variables: &[(&str, String)]) -> String {
    variables
        .iter()
        .fold(text.to_owned(), |text, (name, value)| {
            text.replace(&format!("$({name})"), value)
        })
}
