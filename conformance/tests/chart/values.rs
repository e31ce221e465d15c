//! The chart's values: TLS, authentication, and the move from Bitnami's chart.

use std::io::{Read as _, Write as _};
use std::time::Duration;
use sternpost_conformance::chart::{
    DOMAIN, LIMIT, Ledger, Manifests, NAME, StatefulSet, chart_dir, helm,
};
use sternpost_conformance::tls::{authority::Subject, pki::Pki};
use sternpost_conformance::{http, snapshots};

#[test]
fn the_chart_is_clean_and_refuses_harmful_values() {
    let Some(helm) = helm() else { return };
    let lint = snapshots::run(&helm, &["lint", "--strict", &chart_dir()]);
    assert_eq!(lint.code, 0, "{}", lint.answer);
    for (value, advice) in [
        ("image.repository=bitnami/etcd", "a Sternpost image"),
        ("image.repository=coreos/etcd", "a Sternpost image"),
        (
            "image.repository=mirror/etcd,image.tag=v3.5.9",
            "a Sternpost image",
        ),
        ("namespaceOverride=other", "--namespace"),
        ("service.port=1", "service.ports.client"),
        ("networkPolicy.allowExternalEgress=false", "extraDeploy"),
        ("diagnosticMode.enabled=true", "no shell"),
        ("extraEnvVars[0].name=ETCD_ROOT_PASSWORD", "auth.rbac"),
        (
            "customLivenessProbe.exec.command[0]=/opt/bitnami/scripts/etcd/healthcheck.sh",
            "/livez",
        ),
        ("networkPolicy.allowExternal=no", "schema"),
        ("terminationGracePeriodSeconds=60s", "schema"),
        ("disasterRecovery.enabled=true", "backup.url"),
        ("startFromSnapshot.enabled=true", "restore.url"),
        ("restore.revision=7", "need restore.url"),
        (
            "restore.url=/b,restore.revision=7,restore.time=latest",
            "only one",
        ),
        ("restore.url=/b,restore.revison=7", "schema"),
        ("statefulset.replicaCount=3", "is now replicaCount"),
        ("auth.rbac.enabled=false", "auth.rbac.create"),
        ("auth.peer.secureTransport=true", "existingSecret"),
    ] {
        let refused = Manifests::render(&["--set", value]).expect_err(value);
        assert!(refused.contains(advice), "{refused}");
    }
}

#[test]
fn members_with_certificates_and_a_password_heal_and_recover() {
    let values = "replicaCount=3,certManager.issuerRef.name=ca,containerSecurityContext.runAsUser=54321,\
                  auth.peer.secureTransport=true,auth.client.secureTransport=true";
    StatefulSet::run(|set| {
        let manifests = Manifests::render(&["--set", values]).expect("the chart renders");
        apply_with_certificates(set, manifests);
        set.roll_out();
        set.helm_test();
        let (read, log) = set.exec("etcdctl --endpoints=https://127.0.0.1:2379 --insecure-skip-tls-verify --dial-timeout=20s get a");
        assert!(!read && log.contains("user name is empty"), "{log}");
        set.wipe(1);
        set.wipe(2);
        set.until("the recovery succeeds", |set| {
            set.exec("sternpost cluster recover --yes").0
        });
        set.roll_out();
        set.helm_test();
    });
}

#[test]
fn a_rolling_update_turns_on_peer_tls_and_then_ends_plaintext() {
    let values = "--set=replicaCount=3,auth.rbac.create=false,certManager.issuerRef.name=ca,auth.peer.secureTransport=true";
    let peer_port = |set: &StatefulSet, pod: usize| format!("{}:2380", set.address(pod));
    super::with_release("", |set, ledger| {
        set.delay(1, LIMIT);
        apply_with_certificates(
            set,
            Manifests::render(&[values]).expect("the chart renders"),
        );
        set.until("the first pod warns, and is ready", |set| {
            set.log(2).contains("unauthenticated plaintext") && set.passes(2, "readinessProbe")
        });
        let mut early = http::connect(&peer_port(set, 2)).expect("the port is open");
        early
            .write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n")
            .expect("it is open");
        early
            .read_exact(&mut [0; 12])
            .expect("plaintext is answered");
        set.delay(1, Duration::ZERO);
        set.until("all require TLS", |set| set.logged("now requires TLS") == 3);
        early
            .read_to_end(&mut Vec::new())
            .expect("the member closes the connection");
        set.kill(0);
        let members = ledger.check(set);
        assert!(
            members
                .iter()
                .all(|it| it.peer_ur_ls[0].starts_with("https:"))
        );
        for pod in 0..3 {
            assert!(!http::get(&peer_port(set, pod), "/version").is_ok_and(|it| it.status == 200));
        }
    });
}

/// Applies manifests, and issues their certificates as cert-manager would.
fn apply_with_certificates(set: &mut StatefulSet, manifests: Manifests) {
    let pki = Pki::new();
    for spec in manifests.all("Certificate").map(|it| &it["spec"]) {
        let names: Vec<String> = serde_json::from_value(spec["dnsNames"].clone()).expect("names");
        let issued = pki.issue("tls", &Subject::member("", &names));
        let secret = format!("secrets/{}", spec["secretName"].as_str().expect("a name"));
        set.kubelet.write(&secret, "tls.crt", issued.certificate);
        set.kubelet.write(&secret, "tls.key", issued.key);
        set.kubelet
            .write(&secret, "ca.crt", pki.authority().certificate());
    }
    set.apply(manifests);
}

/// `STERNPOST_CHART_VALUES` names additional Helm values files, separated by commas.
#[test]
fn a_release_of_bitnamis_chart_moves_with_its_data() {
    move_from_bitnami("--set=auth.rbac.allowNoneAuthentication=false", true);
    move_from_bitnami(
        "--set=replicaCount=3,auth.rbac.create=false,autoCompactionMode=revision,autoCompactionRetention=1000000",
        true,
    );
    let files = std::env::var("STERNPOST_CHART_VALUES").unwrap_or_default();
    for file in files.split_terminator(',') {
        move_from_bitnami(&format!("--values={file}"), true);
    }
}

#[test]
fn a_release_of_bitnamis_chart_moves_by_a_rolling_update() {
    move_from_bitnami(
        "--set=replicaCount=3,auth.rbac.allowNoneAuthentication=false",
        false,
    );
}

#[test]
fn a_member_that_etcd_has_removed_joins_again() {
    StatefulSet::run(|set| {
        install_bitnami(set, 3);
        let ledger = Ledger::start(set);
        let members = ledger.check(set);
        let last = members
            .iter()
            .find(|it| it.name.ends_with("-2"))
            .expect("it is a member")
            .id;
        let etcdctl = format!(
            "etcdctl --endpoints={0}:2379,{1}:2379,{2}:2379",
            set.address(0),
            set.address(1),
            set.address(2)
        );
        // Only a leader is certain to apply its own removal.
        set.until("the pod leads", |set| {
            set.exec(&format!("{etcdctl} move-leader {last:x}")).0
        });
        set.until("the member is removed", |set| {
            set.exec(&format!("etcdctl member remove {last:x}")).0
        });
        set.wait_exit(2);
        set.scale(0);
        set.roll_out();
        set.install("");
        ledger.check(set);
        assert!(set.volume(2).join("data/retired").exists());
    });
}

#[test]
fn another_password_in_the_secret_is_reported_and_can_be_reset() {
    StatefulSet::run(|set| {
        let values = "replicaCount=1,auth.rbac.create=true";
        set.install(values);
        set.roll_out();
        let values = &format!("{values},auth.rbac.rootPassword=another");
        set.install(values);
        set.kill(0);
        set.until("the pod warns", |set| {
            set.log(0).contains("auth.rbac.resetRootPassword")
        });
        set.install(&format!("{values},auth.rbac.resetRootPassword=true"));
        set.until("the password is reset", |set| {
            set.log(0).contains("reset the root password")
        });
        set.helm_test();
    });
}

fn install_bitnami(set: &mut StatefulSet, replicas: u64) {
    let members: Vec<_> = (0..replicas)
        .map(|nth| format!("{NAME}-{nth}=http://{NAME}-{nth}.{DOMAIN}:2380"))
        .collect();
    let old = include_str!("bitnami.yaml").replace("REPLICAS", &replicas.to_string());
    set.apply(Manifests::parse(
        &old.replace("MEMBERS", &members.join(",")),
    ));
}

/// Follows the migration steps in docs/start/kubernetes.md.
fn move_from_bitnami(values: &str, stops_all: bool) {
    const PASSWORD: &str = "from-the-old-secret";
    StatefulSet::run(|set| {
        let new = format!(
            "--set=image.registry=,image.repository=sternpost,image.tag=,auth.rbac.rootPassword={PASSWORD}"
        );
        let new = Manifests::render(&[values, &new]).expect("the chart renders");
        let replicas = new.one("StatefulSet")["spec"]["replicas"]
            .as_u64()
            .expect("a number");
        install_bitnami(set, replicas);
        let ledger = Ledger::start(set);
        let members = ledger.check(set);
        let has_auth = new.all("Secret").next().is_some();
        let etcdctl = |set: &StatefulSet, line: &str| {
            let (done, log) = set.exec(&format!(
                "etcdctl --dial-timeout=20s --command-timeout=20s {line}"
            ));
            assert!(done, "{line}: {log}");
        };
        if has_auth {
            etcdctl(set, &format!("user add root:{PASSWORD}"));
            etcdctl(set, "auth enable");
        }
        if stops_all {
            set.scale(0);
            set.roll_out();
        }
        set.apply(new);
        set.roll_out();
        set.helm_test();
        if has_auth {
            etcdctl(set, &format!("--user=root:{PASSWORD} auth disable"));
        }
        assert_eq!(ledger.check(set), members, "{values}");
    });
}
