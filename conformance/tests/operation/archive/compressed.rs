//! Compressed backups, and snapshots that other tools have compressed.

use super::restored::{put, state};
use super::{INTERVAL_FLAG, YEARLY_FLAG, age_key, status::wait_archived};
use std::{fs, path::Path};
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::snapshots;
use sternpost_conformance::target::{Kind, Plan};
use tempfile::TempDir;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_compresses_before_it_encrypts() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let (public, identity) = age_key(dir.path());
    let url = format!("{}/backups", dir.path().display());
    let target = Plan::new(Kind::Sternpost)
        .flag(&format!("--sternpost-backup-url={url}"))
        .flag(&format!("--sternpost-backup-recipients={public}"))
        .flag("--sternpost-backup-compress")
        .flag(INTERVAL_FLAG)
        .flag(YEARLY_FLAG)
        .start();
    wait_archived(&target, 1);
    wait_archived(&target, put(&target, vec![1]).await.revision);
    let tool = BackupTool::default();
    let file = fs::read(format!("{url}/{}", tool.names(&url)[0])).expect("it is listed");
    assert!(
        file.starts_with(b"age-") && file.len() < 4096,
        "{} bytes",
        file.len()
    );
    let restored = tool.restore(&url, &["--identity", &identity]);
    assert_eq!(state(&restored.target, 0).await, state(&target, 0).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_read_compressed_snapshots_and_leave_nothing_behind() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let tool = BackupTool {
        variables: vec![("TMPDIR", path("tmp"))],
    };
    fs::create_dir(path("tmp")).expect("the name is new");
    let target = Plan::new(Kind::Sternpost).start();
    put(&target, vec![7; 300_000]).await;
    let url = path("backups");
    let save = [
        "backup",
        "save",
        "--url",
        &url,
        "--endpoints",
        target.endpoint(),
    ];
    tool.done(&save);
    tool.done(&[&save[..], &["--compress"]].concat());
    let names = tool.names(&url);
    let [plain, zstd] = [0, 1].map(|nth| format!("{url}/{}", names[nth]));
    let (gzip, zip) = (path("one"), path("two"));
    let pack = r#"gzip <"$0" >"$1" && python3 -m zipfile -c "$2" "$0" "$0.json""#;
    let packed = snapshots::run(Path::new("sh"), &["-c", pack, &plain, &gzip, &zip]);
    assert_eq!(packed.code, 0, "{}", packed.errors);

    let read = |file: &str| {
        let copy = format!("{file}.converted");
        tool.done(&[
            "snapshot",
            "convert",
            file,
            "--target-version=3.5",
            "--output",
            &copy,
        ]);
        [
            &["snapshot", "status", file][..],
            &["hashkv", file],
            &["hashkv", &copy],
        ]
        .map(|it| tool.done(it))
    };
    let expected = (read(&plain), state(&target, 0).await);
    for file in [&gzip, &zip, &zstd] {
        let restored = tool.restore(file, &[]);
        assert_eq!((read(file), state(&restored.target, 0).await), expected);
        let mut changed = fs::read(file).expect("it exists");
        let at = changed.len() / 3;
        changed[at..at + 8].fill(0xff);
        for damaged in [&changed[..at], &changed] {
            fs::write(file, damaged).expect("it is ours");
            let errors = tool.fails(&["snapshot", "restore", file, "--data-dir", &path("data")]);
            assert!(
                errors.contains(file) && errors.contains("damaged"),
                "{errors}"
            );
        }
    }
    // The earlier backup stands in for the damaged one.
    assert_eq!(state(&tool.restore(&url, &[]).target, 0).await, expected.1);
    assert!(!dir.path().join("data").exists());
    fs::remove_dir(path("tmp")).expect("no temporary file is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_intact_snapshot_is_restored_or_the_error_says_how_to_unpack_it() {
    let dir = TempDir::new().expect("the temporary directory is writable");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let shell = |line: &str| {
        let line = format!("cd \"$0\" && {line}");
        let output = snapshots::run(Path::new("sh"), &["-c", &line, &path("")]);
        assert_eq!(output.code, 0, "{line}: {}", output.errors);
    };
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    put(&target, vec![b'\n'; 100]).await;
    snapshots::save(target.endpoint(), Path::new(&path("backup.db")));
    let saved = fs::read(path("backup.db")).expect("it was saved");
    let restore = [
        "snapshot",
        "restore",
        &path("FILE"),
        "--data-dir",
        &path("data"),
    ];
    for pad in [
        "(cat backup.db; echo deleted) >FILE",
        "(gzip <backup.db; echo deleted) >FILE",
        "dd if=backup.db of=FILE conv=sync",
    ] {
        shell(pad);
        BackupTool::default().done(&restore);
        shell("rm -r data");
    }
    for pack in [
        "tar -cf FILE backup.db",
        "tar -czf FILE backup.db",
        "base64 <backup.db >FILE",
        r"LC_ALL=C sed 's/$/\r/' <backup.db >FILE",
    ] {
        shell(&format!("{pack} && rm backup.db"));
        let errors = BackupTool::default().fails(&restore);
        assert!(!errors.contains("damaged"), "{errors}");
        shell(errors.rsplit('`').nth(1).expect(&errors));
        assert!(
            fs::read(path("backup.db")).is_ok_and(|it| it == saved),
            "{pack}"
        );
    }
}
