//! Each value is applied, refused or reported as ignored, also in a subchart.

use serde_json::{Value, json};
use std::fs;
use sternpost_conformance::chart::{Manifests, chart_dir, helm};
use sternpost_conformance::snapshots;

fn rendered(arguments: &[&str]) -> String {
    Value::from(Manifests::render(arguments).expect("the chart renders").0).to_string()
}

#[test]
fn values_reach_the_manifests() {
    let Some(_) = helm() else { return };
    let paths = "service.loadBalancerSourceRanges[0] service.loadBalancerClass service.loadBalancerIP \
        service.nodePorts.client service.clusterIP service.externalIPs[0] service.externalTrafficPolicy \
        service.sessionAffinity service.extraPorts[0].name service.headless.annotations.a \
        service.peerPortNameOverride persistence.selector.matchLabels.a image.digest commonAnnotations.a \
        extraDeploy[0].kind extraVolumeClaimTemplates[0].metadata.name nodeAffinityPreset.values[0] \
        networkPolicy.ingressNSMatchLabels.a networkPolicy.ingressNSPodMatchLabels.a updateStrategy.type \
        schedulerName runtimeClassName hostAliases[0].ip serviceAccount.labels.a \
        metrics.podMonitor.relabelings[0].action";
    let paths = paths.split(' ').enumerate();
    let values: Vec<String> = paths
        .clone()
        .map(|(nth, path)| format!("{path}=x{nth}x"))
        .collect();
    let manifests = rendered(&[
        "--set=service.type=LoadBalancer,networkPolicy.allowExternal=false",
        "--set=nodeAffinityPreset.type=hard,metrics.podMonitor.enabled=true",
        "--set",
        &values.join(","),
    ]);
    for (nth, path) in paths {
        assert!(manifests.contains(&format!("x{nth}x")), "{path}");
    }
}

/// Each pair of values must give the same manifests.
#[test]
fn values_may_have_the_forms_that_bitnamis_chart_accepts() {
    let Some(_) = helm() else { return };
    let render = |values: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, values).unwrap();
        let file = file.path().to_str().unwrap();
        rendered(&["--set=auth.rbac.create=false", "-f", file])
    };
    let name = "{{ .Release.Namespace }}";
    let namespace = &Manifests::render(&[]).unwrap().0[0]["metadata"]["namespace"];
    for template in [
        "service: {annotations: {a: 'NAME'}, headless: {annotations: {a: 'NAME'}}}",
        "{serviceAccount: {annotations: {a: 'NAME'}}, persistence: {annotations: {a: 'NAME'}}}",
        "{image: {pullSecrets: ['NAME']}, customReadinessProbe: {httpGet: {path: 'NAME'}}}",
        "networkPolicy: {extraIngress: [{from: [{podSelector: {matchLabels: {a: 'NAME'}}}]}]}",
    ] {
        let expanded = template.replace("NAME", namespace.as_str().unwrap());
        assert_eq!(render(&template.replace("NAME", name)), render(&expanded));
    }
    for pair in [
        [
            "terminationGracePeriodSeconds: '60'",
            "terminationGracePeriodSeconds: 60",
        ],
        ["tolerations: '- key: {{ 7 }}x'", "tolerations: [{key: 7x}]"],
        ["extraEnvVars: '- name: A'", "extraEnvVars: [{name: A}]"],
        ["podAnnotations: 'a: b'", "podAnnotations: {a: b}"],
        [
            "networkPolicy: {allowExternal: false, ingressNSMatchLabels: {a: true}}",
            "networkPolicy: {allowExternal: false, ingressNSMatchLabels: {a: 'true'}}",
        ],
    ] {
        assert_eq!(render(pair[0]), render(pair[1]), "{pair:?}");
    }
    assert!(render("service: {annotations: {a: '{{ .Data }}'}}").contains("{{ .Data }}"));
}

#[test]
fn the_test_pod_runs_on_the_nodes_of_the_members() {
    let Some(_) = helm() else { return };
    let manifests = Manifests::render(&["--set=nodeSelector.a=b,tolerations[0].key=c"]).unwrap();
    let members = &manifests.one("StatefulSet")["spec"]["template"]["spec"];
    for field in ["nodeSelector", "tolerations"] {
        assert!(!members[field].is_null(), "{field}");
        assert_eq!(manifests.one("Pod")["spec"][field], members[field]);
    }
}

/// The values with all keys at `depth` left empty, other than switches and optional settings.
fn emptied(values: &Value, depth: usize) -> Value {
    let optional = [
        "resources",
        "podAntiAffinityPreset",
        "initialClusterToken",
        "terminationGracePeriodSeconds",
    ];
    let is_verbatim = |key: &str| {
        ["Probe", "Context", "Strategy"]
            .iter()
            .any(|it| key.ends_with(it))
    };
    let keys = values.as_object().into_iter().flatten();
    keys.filter_map(|(key, value)| match depth {
        _ if value.is_boolean() || optional.contains(&key.as_str()) => None,
        0 => Some((key, Value::Null)),
        _ => (value.is_object() && !is_verbatim(key)).then(|| (key, emptied(value, depth - 1))),
    })
    .collect()
}

#[test]
fn empty_keys_have_their_defaults() {
    let Some(_) = helm() else { return };
    let text = fs::read_to_string(chart_dir() + "/values.yaml").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let render = |mut values: Value| {
        values["auth"]["rbac"]["rootPassword"] = json!("secret");
        fs::write(&file, values.to_string()).unwrap();
        let mut all = Manifests::render(&["-f", file.path().to_str().unwrap()])
            .unwrap()
            .0;
        all.retain(|it| it["kind"] != "Secret");
        all
    };
    let expected = render(json!({}));
    for depth in 0..3 {
        assert_eq!(
            render(emptied(&Manifests::parse(&text).0[0], depth)),
            expected,
            "depth {depth}"
        );
    }
}

/// `helm upgrade --reuse-values` renders with the defaults of the installed chart.
#[test]
fn switches_that_an_older_release_lacks_stay_on() {
    let Some(_) = helm() else { return };
    let tls =
        "--set=auth.rbac.create=false,auth.peer.secureTransport=true,auth.peer.useAutoTLS=true";
    let lacking = "--set=service.enabled=null,auth.peerTLSRollout=null";
    assert_eq!(rendered(&[tls, lacking]), rendered(&[tls]));
}

#[test]
fn certificates_that_nothing_checks_are_refused() {
    let Some(_) = helm() else { return };
    for side in ["client", "peer"] {
        for tls in [
            "secureTransport=false",
            "secureTransport=true,auth.SIDE.useAutoTLS=true",
        ] {
            let values = format!("--set=auth.SIDE.enableAuthentication=true,auth.SIDE.{tls}");
            let refused = Manifests::render(&[&values.replace("SIDE", side)]).expect_err(tls);
            assert!(refused.contains("with secureTransport"), "{refused}");
        }
    }
    let asked = "--set=auth.rbac.create=false,auth.client.enableAuthentication=true";
    let required = "--set=auth.rbac.allowNoneAuthentication=false";
    Manifests::render(&["--set=auth.rbac.create=false", required]).expect_err("anyone can connect");
    let tls = "--set=auth.client.secureTransport=true,auth.client.existingSecret=tls";
    assert!(rendered(&[asked, required, tls]).contains("ETCD_CLIENT_CERT_AUTH"));
}

#[test]
fn openshift_assigns_the_ids_that_are_not_chosen() {
    let Some(_) = helm() else { return };
    let manifests = rendered(&[
        "--api-versions=security.openshift.io/v1",
        "--set=podSecurityContext.fsGroup=7",
    ]);
    assert!(!manifests.contains("runAsUser") && manifests.contains(r#""fsGroup":7"#));
}

#[test]
fn a_parent_chart_finds_the_secret_and_keeps_its_helpers() {
    let Some(helm) = helm() else { return };
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let file = dir.path().join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    };
    let chart = |name| format!("apiVersion: v2\nversion: 1.0.0\nname: {name}\n");
    write(
        "Chart.yaml",
        &(chart("parent") + "dependencies: [{name: sternpost, alias: meta, version: '>=0.0.0-0'}]"),
    );
    let values = |more: &str| {
        let own = "prefix: /apisix, service: {port: 2379}";
        write("values.yaml", &format!("meta: {{{own}, {more}}}"));
    };
    write(
        "templates/uses.yaml",
        r#"uses: {{ include "common.names.fullname" .Subcharts.meta }} {{ include "etcd.secretName" .Subcharts.meta }}"#,
    );
    write("charts/other/Chart.yaml", &chart("other"));
    std::os::unix::fs::symlink(chart_dir(), dir.path().join("charts/sternpost")).unwrap();
    let render = || snapshots::run(&helm, &["template", "my", dir.path().to_str().unwrap()]);
    // The chart can't look up the volumes or the password.
    for (more, advice) in [
        ("", "nameOverride=meta"),
        ("nameOverride: etcd", "existingSecret"),
    ] {
        values(more);
        assert!(render().errors.contains(advice), "{}", render().errors);
    }
    values("nameOverride: etcd, auth: {rbac: {rootPassword: secret}}");
    let assert_renders = |text: &str| {
        let output = render();
        assert!(output.answer.contains(text), "{text}: {}", output.errors);
    };
    assert_renders("uses: my-etcd my-etcd");
    assert_renders("# Ignored values: service.port prefix");
    write("charts/other/charts/common/Chart.yaml", &chart("common"));
    write(
        "charts/other/charts/common/templates/_names.tpl",
        r#"{{ define "common.names.fullname" }}theirs{{ end }}"#,
    );
    assert_renders("uses: theirs my-etcd");
}

#[test]
fn members_trust_the_ca_in_their_secret() {
    let Some(_) = helm() else { return };
    let tls = "--set=auth.peer.secureTransport=true,auth.peer.existingSecret=tls";
    let others = "--set=extraEnvVars[0].name=SSL_CERT_FILE,extraEnvVars[0].value=/ca.pem";
    assert!(rendered(&[tls]).contains("certs/peer/ca.crt"));
    assert!(!rendered(&[tls, others]).contains("certs/peer/ca.crt"));
}

/// Otherwise the Services lose the running pods, and the new StatefulSet doesn't adopt them.
#[test]
fn the_move_from_bitnamis_version_8_gives_the_old_pods_all_selected_labels() {
    let Some(_) = helm() else { return };
    let page = sternpost_conformance::binaries::root().join("docs/start/kubernetes.md");
    let page = fs::read_to_string(page).unwrap();
    let step = page.lines().find(|it| it.contains("kubectl label"));
    let (name, value) = step
        .unwrap()
        .rsplit(' ')
        .next()
        .unwrap()
        .split_once('=')
        .unwrap();
    let labels = json!({
        "app.kubernetes.io/name": "etcd",
        "app.kubernetes.io/instance": "my",
        name: value,
    });
    let manifests = Manifests::render(&[]).unwrap();
    assert_eq!(
        manifests.one("StatefulSet")["spec"]["selector"]["matchLabels"],
        labels
    );
    for service in manifests.all("Service") {
        assert_eq!(service["spec"]["selector"], labels);
    }
}
