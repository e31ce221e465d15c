//! The static pod that kubeadm generates for etcd works if the program is replaced with Sternpost
//! and nothing else is changed. It also works on data that etcd has written. The pod's probes
//! succeed. The server accepts the certificates of the API server and of the health checks, and
//! rejects clients without a certificate.

use crate::tls_matrix::files::run;
use std::path::Path;
use sternpost_conformance::kubernetes::pod::{self, NODE, Pod};
use sternpost_conformance::network::{self, Network};
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::pki::Pki;

#[test]
fn kubeadms_static_pod_starts_and_is_healthy() {
    let files = pod::certificates();
    let dir = || tempfile::tempdir().expect("the temporary directory is writable");
    let (new, etcd) = (dir(), dir());
    // The third pod uses the data of the second one, as if the image in the manifest had been
    // changed.
    let pods = [
        (Kind::Sternpost, &new, 0),
        (Kind::Etcd, &etcd, 0),
        (Kind::Sternpost, &etcd, 4),
    ];
    for (kind, data, known) in pods {
        // Use a new thread, because network namespaces are set per thread.
        let run = std::thread::scope(|scope| {
            let pod =
                || network::isolate_thread().map(|()| start_pod(kind, &files, data.path(), known));
            let pod = scope.spawn(pod);
            pod.join().expect("the pod is healthy")
        });
        if let Err(why) = run {
            return Network::missing(&why);
        }
    }
}

/// Starts a pod and makes four writes. `known` is the number of writes that earlier pods made to
/// the same data. Their revisions must still exist.
fn start_pod(kind: Kind, files: &Pki, data: &Path, known: usize) {
    let mut pod = Pod::start(kind, files, data);
    pod.wait_healthy();
    let certificates = files.path("").display().to_string();
    for name in ["apiserver-etcd-client", "healthcheck-client"] {
        for host in [NODE, "127.0.0.1"] {
            let client = format!(
                "--endpoints=https://{host}:2379 --cacert={0}/ca.crt --cert={0}/{name}.crt --key={0}/{name}.key",
                certificates.trim_end_matches('/')
            );
            let revision = format!("{client} get --rev={} /registry", 1 + known);
            assert!(run("etcdctl", &revision), "{kind:?} has lost revisions");
            let client = format!("{client} put /registry/{name} v");
            assert!(run("etcdctl", &client), "{kind:?} refuses {name} at {host}");
        }
    }
    let anonymous = format!("--silent --insecure https://{NODE}:2379/health");
    assert!(!run("curl", &anonymous), "{kind:?} needs no certificate");
    pod.stop();
}
