//! Restores whose result depends on more than the keys: the quota, the choice of the full backup,
//! damaged files, and files of format 1.

use super::status::{self, wait_archived};
use super::{INTERVAL_FLAG, YEARLY_FLAG};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::fs;
use std::path::Path;
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{binaries, snapshots};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// Starts a server with its data and its backups in `dir`. Returns it with the URL of the backups.
fn start(dir: &Path) -> (Target, String) {
    let url = dir.join("backups").display().to_string();
    let plan = Plan::new(Kind::Sternpost)
        .data_dir(&dir.join("data"))
        .flag(INTERVAL_FLAG)
        .flag(YEARLY_FLAG);
    let target = plan.flag(&format!("--sternpost-backup-url={url}")).start();
    wait_archived(&target, 1);
    (target, url)
}

pub async fn put(target: &Target, value: Vec<u8>) -> pb::ResponseHeader {
    let put = pb::PutRequest {
        key: "key".into(),
        value: value.into(),
        ..Default::default()
    };
    let answer = target.client().await.kv.put(put).await.expect("a put");
    answer.into_inner().header.expect("responses have a header")
}

pub async fn state(target: &Target, revision: i64) -> status::State {
    status::state(&mut target.client().await, revision).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compactions_keep_the_restored_store_small_and_cost_no_backup() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let (mut target, url) = start(dir.path());
    let mut value = vec![0_u8; 500_000];
    StdRng::seed_from_u64(1).fill(&mut value[..]);
    for _ in 0..12 {
        let revision = put(&target, value.clone()).await.revision;
        let request = pb::CompactionRequest {
            revision,
            physical: true,
        };
        target
            .client()
            .await
            .kv
            .compact(request)
            .await
            .expect("a compaction");
    }
    let expected = state(&target, 0).await;
    wait_archived(&target, expected.revision);
    target.stop();
    let tool = BackupTool::default();
    assert_eq!(tool.names(&url).len(), 1);
    let restored = tool.restore(&url, &[]);
    assert_eq!(state(&restored.target, 0).await, expected);
    let status = restored
        .target
        .client()
        .await
        .maintenance
        .status(pb::StatusRequest {})
        .await;
    let bytes = status.expect("a status").into_inner().db_size;
    assert!(bytes < 1_500_000, "{bytes} bytes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_agree_even_if_they_use_different_backups() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let (mut target, url) = start(dir.path());
    let tool = BackupTool::default();
    put(&target, vec![1]).await;
    let grant = pb::LeaseGrantRequest { id: 1, ttl: 600 };
    target
        .client()
        .await
        .lease
        .lease_grant(grant)
        .await
        .expect("a lease");
    tool.done(&[
        "backup",
        "save",
        "--url",
        &url,
        "--endpoints",
        target.endpoint(),
    ]);
    put(&target, vec![2]).await;
    target.stop();
    let verify = ["backup", "verify", "--url", &url];
    assert_eq!(tool.done(&verify).lines().count(), 2);
    let restore = async || {
        let restored = tool.restore(&url, &[]);
        let state = state(&restored.target, 0).await;
        let header = put(&restored.target, vec![]).await;
        (state, header.cluster_id, header.member_id)
    };
    let expected = restore().await;

    let newest = Path::new(&url).join(&tool.names(&url)[1]);
    let files = fs::read_dir(newest.parent().expect("a folder")).expect("it exists");
    let increment = files
        .flatten()
        .map(|it| it.path())
        .max()
        .expect("there are files");
    for file in [&increment, &newest] {
        let intact = fs::read(file).expect("it exists");
        fs::write(file, vec![0; intact.len()]).expect("it is ours");
        let errors = tool.fails(&verify);
        assert!(
            errors.contains(&*file.file_name().expect("a name").to_string_lossy()),
            "{errors}"
        );
        if *file == newest {
            tool.fails(&["backup", "prune", "--url", &url, "--keep=1"]);
            assert_eq!(restore().await, expected);
        }
        fs::write(file, intact).expect("it is ours");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_backup_restores_by_its_path_and_errors_name_their_cause() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (public, identity) = super::age_key(dir.path());
    let (target, tool) = (Plan::new(Kind::Sternpost).start(), BackupTool::default());
    put(&target, vec![1]).await;
    let url = path("backups");
    let save = [
        "backup",
        "save",
        "--url",
        &url,
        "--endpoints",
        target.endpoint(),
    ];
    tool.done(&[&save[..], &["--recipients", &public]].concat());
    let file = format!("{url}/{}", tool.names(&url)[0]);
    let restored = tool.restore(&file, &["--identity", &identity]);
    assert_eq!(state(&restored.target, 0).await, state(&target, 0).await);

    let without_space = BackupTool {
        variables: vec![("TMPDIR", path("missing"))],
    };
    let errors = without_space.fails(&["snapshot", "restore", &url, "--data-dir", &path("data")]);
    assert!(
        errors.contains("TMPDIR") && !errors.contains("unusable"),
        "{errors}"
    );
    tool.done(&save);
    let second = fs::read(format!("{url}/{}", tool.names(&url)[1])).expect("it is listed");
    assert!(second.starts_with(b"age-"), "the backup is not encrypted");
}

/// `data/backups.sh` describes the data and the backups, which end at revision 4.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgraded_cluster_continues_a_location_of_format_1() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let archive = binaries::conformance_dir().join("testdata/backups-1.tar.gz");
    let [archive, into] = [&archive, dir.path()].map(|path| path.display().to_string());
    assert_eq!(
        snapshots::run(
            Path::new("tar"),
            &["-xzf", &archive, "--no-same-owner", "-C", &into]
        )
        .code,
        0
    );
    let (tool, url) = (BackupTool::default(), format!("{into}/backups"));
    tool.done(&["backup", "verify", "--url", &url]);
    let before = tool.restore(&url, &[]);

    let (target, _) = start(dir.path());
    assert_eq!(state(&before.target, 0).await, state(&target, 4).await);
    wait_archived(&target, put(&target, vec![1]).await.revision);
    put(&target, vec![2]).await;
    tool.done(&[
        "backup",
        "save",
        "--compress",
        "--url",
        &url,
        "--endpoints",
        target.endpoint(),
    ]);
    wait_archived(&target, put(&target, vec![3]).await.revision);
    for (flag, revision) in [("latest", 7), ("5", 5), ("3", 3)] {
        let restored = tool.restore(&url, &["--at-revision", flag]);
        assert_eq!(
            state(&restored.target, 0).await,
            state(&target, revision).await
        );
        let users = restored
            .target
            .client()
            .await
            .auth
            .user_list(pb::AuthUserListRequest {})
            .await;
        assert_eq!(users.expect("a list").into_inner().users, ["app"]);
    }
    let names = tool.names(&url);
    assert_eq!(
        tool.done(&["backup", "prune", "--url", &url, "--keep=2"]),
        format!("deleted {}\n", names[0])
    );
    let timeline = names[1].split('-').nth(3).expect("a name of format 2");
    let all = [
        "backup",
        "prune",
        "--url",
        &url,
        "--timeline",
        timeline,
        "--all",
    ];
    assert!(tool.fails(&all).contains("still writes"));
    drop(target);
    BackupTool::hours_later(dir.path()).done(&all);
    assert_eq!(
        tool.done(&["backup", "list", "--url", &url, "--ranges"]),
        ""
    );
}
