//! A release whose volumes are all empty restores a backup, or waits, as its values say.

use sternpost_conformance::chart::{Manifests, NAME, StatefulSet, chart_dir};

const KEY: &str = include_str!("../../testdata/age-key.txt");

/// The values for encrypted backups in a shared volume, followed by `more`.
fn values(set: &StatefulSet, more: &str) -> String {
    set.kubelet.write("secrets/age", "identity", KEY);
    let recipient = KEY
        .split_whitespace()
        .find(|it| it.starts_with("age1"))
        .expect("a public key");
    format!(
        "auth.rbac.create=false,backup.url=/backups,backup.compress=true,backup.archiveInterval=100ms,\
         backup.recipients[0]={recipient},restore.identitySecret=age,\
         extraVolumes[0].name=backups,extraVolumes[0].persistentVolumeClaim.claimName=backups,\
         extraVolumeMounts[0].name=backups,extraVolumeMounts[0].mountPath=/backups,{more}"
    )
}

fn reinstall(set: &mut StatefulSet, more: &str) {
    (0..3).for_each(|pod| set.wipe(pod));
    set.install(&values(set, more));
}

fn etcdctl(set: &StatefulSet, line: &str) -> (bool, String) {
    set.exec(&format!(
        "etcdctl --dial-timeout=20s --command-timeout=20s {line}"
    ))
}

/// Installs a release, and archives the revisions 2 and 3.
fn fill(set: &mut StatefulSet) {
    reinstall(set, "replicaCount=1");
    set.roll_out();
    for revision in 2..=3 {
        assert!(etcdctl(set, "put key value").0);
        let restore = format!(
            "sternpost snapshot restore /backups --identity=/opt/bitnami/etcd/restore/identity \
             --at-revision={revision} --data-dir=/tmp/{revision}"
        );
        set.until("the put is archived", |set| set.exec(&restore).0);
    }
}

fn assert_revision(set: &mut StatefulSet, revision: i64) {
    set.roll_out();
    set.until("the revision exists", |set| {
        etcdctl(set, &format!("get key --rev={revision}")).0
    });
    set.until("it is the last", |set| {
        etcdctl(set, &format!("get key --rev={}", revision + 1))
            .1
            .contains("future revision")
    });
}

#[test]
fn a_release_with_backups_waits_or_restores() {
    StatefulSet::run_all([NAME, "your-etcd"], |[mut set, mut other]| {
        fill(&mut set);
        let same_location = ["--set", &values(&other, "restore.ifBackupsExist=wait")];
        other.apply(
            Manifests::render_release("your", &chart_dir(), &same_location)
                .expect("the chart renders"),
        );
        assert_revision(&mut other, 1);

        reinstall(&mut set, "replicaCount=2");
        set.until("a pod says why it waits", |set| {
            set.logged("has backups that may be") > 0
        });
        assert!((0..2).all(|pod| !set.passes(pod, "readinessProbe")));
        // A rolling update doesn't get past pods that are not ready.
        reinstall(
            &mut set,
            "replicaCount=2,restore.ifBackupsExist=restore,restore.keepRevision=true",
        );
        assert_revision(&mut set, 3);
        reinstall(&mut set, "replicaCount=1,restore.ifBackupsExist=ignore");
        assert_revision(&mut set, 1);
    });
}

#[test]
fn a_url_is_restored_only_onto_empty_volumes() {
    StatefulSet::run(|set| {
        fill(set);
        reinstall(
            set,
            "replicaCount=1,restore.url=/backups,restore.revision=9",
        );
        set.until("the pod reports the failure", |set| {
            set.logged("the restore failed") > 0
        });
        assert!(set.passes(0, "livenessProbe") && !set.passes(0, "readinessProbe"));
        reinstall(
            set,
            "restore.url=/backups,restore.revision=2,restore.bumpRevision=100",
        );
        assert_revision(set, 102);
        set.wipe(0);
        assert_revision(set, 102);
        assert_eq!(set.logged("restored the cluster from a backup"), 1);
    });
}
