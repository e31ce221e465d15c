//! Tests `sternpost backup` and `snapshot restore URL` with backups in a directory and in a real
//! object store.

use std::os::unix::fs::PermissionsExt;
use sternpost_conformance::backup_tool::{BackupTool, restore_with_etcdutl};
use sternpost_conformance::object_store::ObjectStore;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// Keys of the first backup. Their values make the snapshot larger than one part of an upload.
const KEYS: usize = 100;
const VALUE_BYTES: usize = 100_000;

async fn put(target: &Target, number: usize, value: usize) {
    let request = pb::PutRequest {
        key: format!("key{number}").into(),
        value: vec![b'v'; value].into(),
        ..Default::default()
    };
    let put = target.client().await.kv.put(request).await;
    put.expect("the server accepts it");
}

/// The HashKV at the newest revision.
async fn hash(target: &Target) -> pb::HashKvResponse {
    let request = pb::HashKvRequest { revision: 0 };
    let hash = target.client().await.maintenance.hash_kv(request).await;
    let hash = hash.expect("the server hashes").into_inner();
    pb::HashKvResponse {
        header: None,
        ..hash
    }
}

/// Saves two backups of a server, then lists, restores, verifies and prunes them.
async fn save_and_restore(tool: &BackupTool, url: &str, kind: Kind) {
    let target = Plan::new(kind).without_fsync().start();
    for number in 0..KEYS {
        put(&target, number, VALUE_BYTES).await;
    }
    let before = tool.names(url).len();
    let save = [
        "backup",
        "save",
        "--url",
        url,
        "--endpoints",
        target.endpoint(),
    ];
    tool.done(&save);
    let first = hash(&target).await;
    put(&target, KEYS, 1).await;
    tool.done(&save);
    let second = hash(&target).await;
    let names = tool.names(url);
    assert_eq!(names.len(), before + 2);
    let oldest = format!("{url}/{}", names[before]);
    for (url, expected) in [(url, second), (&oldest, first)] {
        let restored = tool.restore(url, &[]);
        assert_eq!(hash(&restored.target).await, expected, "{url}");
    }
    let verified = tool.done(&["backup", "verify", "--url", url, &names[before]]);
    assert!(verified.contains("is complete"), "{verified}");
    tool.done(&["backup", "prune", "--url", url, "--keep", "1"]);
    let left = tool.names(url);
    assert!(left.contains(&names[before + 1]) && !left.contains(&names[before]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_in_a_directory() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let url = format!("file://{}/backups", dir.path().display());
    let tool = BackupTool::default();
    let errors = tool.fails(&["backup", "list", "--url", &url]);
    assert!(errors.contains("no such directory"), "{errors}");
    std::fs::create_dir(dir.path().join("backups")).expect("its parent exists");
    save_and_restore(&tool, &url, Kind::Sternpost).await;
    let names = tool.names(&url);
    let [newest] = &names[..] else {
        panic!("one backup is left: {names:?}");
    };
    let file = dir.path().join("backups").join(newest);
    let mode = std::fs::metadata(&file).expect("it is there").permissions();
    assert_eq!(mode.mode() & 0o077, 0, "other users may read the backup");
    restore_with_etcdutl(&file);

    // Both `verify` and `restore` reject a damaged backup.
    let mut bytes = std::fs::read(&file).expect("it is a file");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).expect("it can be written");
    let errors = tool.fails(&["backup", "verify", "--url", &url]);
    assert!(errors.contains(newest), "{errors}");
    let data = dir.path().join("damaged").display().to_string();
    let errors = tool.fails(&["snapshot", "restore", &url, "--data-dir", &data]);
    assert!(errors.contains("sha256"), "{errors}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_in_an_object_store() {
    let Some(store) = ObjectStore::start("backups") else {
        return;
    };
    let tool = BackupTool {
        variables: store.variables().into(),
    };
    save_and_restore(&tool, "s3://backups/etcd", Kind::Sternpost).await;
    save_and_restore(&tool, "s3://backups/other", Kind::Etcd).await;
    for missing in ["s3://missing/etcd", "s3://backups/missing"] {
        tool.fails(&["backup", "list", "--url", missing]);
    }
    let stranger = BackupTool {
        variables: [
            store.variables().as_slice(),
            &[("AWS_SECRET_ACCESS_KEY", "x".to_owned())],
        ]
        .concat(),
    };
    stranger.fails(&["backup", "list", "--url", "s3://backups/etcd"]);
}
