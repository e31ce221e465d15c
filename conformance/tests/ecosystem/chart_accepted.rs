//! The real Kubernetes API server accepts the chart.

use serde_json::json;
use std::{fs, path::Path};
use sternpost_conformance::chart::{chart_dir, helm};
use sternpost_conformance::kubernetes::api_server::ApiServer;
use sternpost_conformance::target::{Kind, Target};
use sternpost_conformance::{binaries, network, snapshots};

/// Sets of chart values. Together they cover every template branch that renders a built-in
/// Kubernetes resource.
const VALUES: [&str; 3] = [
    "replicaCount=3,podAntiAffinityPreset=hard,metrics.enabled=true,networkPolicy.allowExternal=false,\
     backup.url=s3://b/etcd,backup.existingSecret=s3,image.pullSecrets={a},commonLabels.team=a,extraEnvVarsCM=more",
    "persistence.enabled=false,rbac.create=false,auth.rbac.create=false,pdb.minAvailable=51%,nodeSelector.disk=ssd,\
     extraEnvVars[0].name=ETCD_LOG_LEVEL,extraEnvVars[0].value=debug",
    "auth.client.secureTransport=true,auth.client.existingSecret=tls,auth.client.enableAuthentication=true,\
     auth.peer.secureTransport=true,auth.peer.useAutoTLS=true,auth.rbac.existingSecret=root,persistence.storageClass=-",
];

#[test]
fn the_api_server_accepts_the_chart() {
    network::isolate_thread().expect("the test runs as root");
    let store = Target::fresh(Kind::Sternpost);
    let server = ApiServer::start(&[format!("--etcd-servers=http://{}", store.endpoint())]);
    let [url, ca, token] = server
        .variables()
        .map(|(_, value)| value.display().to_string());
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let file = |name: &str, content: String| {
        fs::write(dir.path().join(name), content).expect("the directory is new");
        dir.path().join(name).display().to_string()
    };
    let config = json!({
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": ca}}],
        "users": [{"name": "test", "user": {"token": token}}],
    });
    let variables = [
        ("KUBECONFIG", file("config", config.to_string())),
        ("HOME", dir.path().display().to_string()),
    ];
    let run = |program: &Path, line: &str| {
        let output = snapshots::run_with(program, &line.split(' ').collect::<Vec<_>>(), &variables);
        assert_eq!(output.code, 0, "{line}: {}", output.errors);
        output.answer
    };
    let kubectl = binaries::installed("kubectl").expect("make conformance installs it");
    let (helm, chart) = (helm().expect("`make reference` installs it"), chart_dir());
    run(&kubectl, "create serviceaccount default");
    run(
        &kubectl,
        "label namespace default pod-security.kubernetes.io/warn=restricted",
    );
    for values in VALUES {
        let rendered = file(
            "rendered",
            run(
                &helm,
                &format!("template my {chart} --set=auth.rbac.rootPassword=secret,{values}"),
            ),
        );
        run(
            &kubectl,
            &format!("apply --server-side --dry-run=server --warnings-as-errors -f {rendered}"),
        );
    }
}
