//! Members and commands of the previous release share an encrypted location with this build.

use super::status::{cluster_status, state};
use super::{INTERVAL_FLAG, LIMIT, YEARLY_FLAG, age_key};
use std::fs;
use std::path::PathBuf;
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::{binaries, command, wait};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn a_location_of_the_previous_release_needs_no_manual_step() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let (public, identity) = age_key(dir.path());
    let url = dir.path().join("backups").display().to_string();
    let variables = [("URL", &url), ("RECIPIENTS", &public)].map(|(name, value)| {
        (
            format!("ETCD_STERNPOST_BACKUP_{name}"),
            PathBuf::from(value),
        )
    });
    let plan = Plan::new(Kind::Sternpost, 3)
        .flag(INTERVAL_FLAG)
        .flag(YEARLY_FLAG);
    let mut cluster = plan.environment(variables.to_vec()).prepare();
    let (tool, previous) = (BackupTool::default(), binaries::previous_release());
    cluster.set_program(previous.clone());
    (0..3).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    cluster.set_program(binaries::sternpost());
    for nth in 0..3 {
        write_and_archive(&cluster).await;
        let save = [
            "backup",
            "save",
            "--url",
            &url,
            "--endpoints",
            cluster.endpoint(0),
        ];
        let save = [&save[..], &["--recipients", &public]].concat();
        assert_eq!(command::run(&previous, &save).code, 0);
        tool.done(&save);
        let verify = ["backup", "verify", "--url", &url, "--identity", &identity];
        assert_eq!(command::run(&previous, &verify).code, 0);
        tool.done(&verify);
        cluster.stop(nth);
        cluster.start(nth);
    }
    write_and_archive(&cluster).await;

    // The members have recorded their keys, although they have taken no full backup.
    wait::until("a backup without --recipients", LIMIT, || {
        let save = [
            "backup",
            "save",
            "--url",
            &url,
            "--endpoints",
            cluster.endpoint(0),
        ];
        (tool.run(&save).code == 0).then_some(())
    });
    for name in tool.names(&url) {
        let file = fs::read(format!("{url}/{name}")).expect("it is listed");
        assert!(file.starts_with(b"age-"), "{name} is not encrypted");
    }
    tool.done(&["backup", "prune", "--url", &url, "--keep=1"]);
    let restored = tool.restore(&url, &["--identity", &identity]);
    assert_eq!(
        state(&mut restored.target.client().await, 0).await,
        state(&mut cluster.client(0), 0).await
    );
}

async fn write_and_archive(cluster: &Cluster) {
    let written = wait::until_async("a put", LIMIT, || async {
        let put = pb::PutRequest {
            key: "key".into(),
            ..Default::default()
        };
        cluster
            .client(0)
            .kv
            .put(put)
            .await
            .ok()?
            .into_inner()
            .header
    });
    let revision = written.await.revision;
    wait::until("the revision is archived", LIMIT, || {
        let mut all = cluster_status(cluster).into_iter();
        all.find(|it| it.archives() && it.archived >= revision)
    });
}
