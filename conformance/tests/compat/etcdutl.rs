//! When it is invoked as `etcdutl`, Sternpost behaves like the offline tool of etcd 3.7.5. It
//! accepts the same command lines, and has the same exit codes and output. It also prints the
//! messages on stderr that scripts wait for.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use sternpost_conformance::binaries;
use sternpost_conformance::snapshots::{ToolOutput, compare, run, save, work::work};
use sternpost_conformance::target::{Kind, Plan, Target};
use tempfile::TempDir;

/// Command lines for which both tools give the same results. `FILE` stands for a snapshot, `DIR`
/// for a directory that doesn't exist yet.
const SAME: &str = "
--write-out json snapshot status FILE
--write-out=table snapshot status FILE
snapshot -w json status FILE
snapshot status -wfields FILE
snapshot status -w=simple -- FILE
snapshot status FILE --timeout 1s
snap stat FILE
snapshot status FILE -w json -w table
snapshot status FILE -w yaml
snapshot status FILE -w protobuf
snapshot status
snapshot status FILE FILE
snapshot status nothing
snapshot status nothing -w yaml
snapshot status FILE --rev 2
-w json hashkv FILE
hashkv --rev 3 FILE -w fields
hashkv FILE --rev=x
hashkv FILE -w yaml
hashkv
hashkv FILE FILE
hashkv nothing
snapshot restore
snapshot restore FILE --data-dir DIR --mark-compacted
snapshot restore FILE --data-dir DIR --bump-revision 5 --mark-compacted=false
snapshot restore FILE --data-dir DIR --bump-revision -5
snapshot restore FILE --data-dir DIR --skip-hash-check=maybe
snapshot restore FILE --data-dir DIR --name a --initial-cluster b=http://localhost:2380
snapshot restore nothing --data-dir DIR
snapshot restore FILE -data-dir DIR
snapshot restore FILE --data-dir
defrag
defrag --data-dir DIR
migrate --data-dir DIR
migrate --data-dir DIR --target-version 3
migrate --data-dir DIR --target-version 3.4
migrate --data-dir DIR --target-version 3.7
completion
completion tcsh
nothing
--nothing
-x
";

/// Commands whose help is compared. Help is requested with `--help`, `-h` and `help`.
const HELP_COMMANDS: [&str; 9] = [
    "",
    "snapshot",
    "snapshot status",
    "snapshot restore",
    "hashkv",
    "defrag",
    "migrate",
    "version",
    "completion",
];

/// Both tools, and a directory for their files.
struct Tools {
    dir: TempDir,
    ours: PathBuf,
}

impl Tools {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let ours = dir.path().join("etcdutl");
        symlink(binaries::sternpost(), &ours).expect("the directory is ours");
        Self { dir, ours }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Runs a command line with Sternpost's tool and with etcd's. Each tool gets its own snapshot
    /// copy and data directory.
    fn both(&self, line: &str) -> [ToolOutput; 2] {
        let programs = [("ours", self.ours.clone()), ("theirs", binaries::etcdutl())];
        programs.map(|(name, program)| {
            let place = self.path(name);
            // etcd's tool writes to the snapshot when it computes the hash.
            let file = self.path(&format!("{name}.db"));
            if let Ok(bytes) = std::fs::read(self.path("snapshot")) {
                std::fs::write(&file, bytes).expect("the directory is ours");
            }
            let words = line.split(' ').filter(|word| !word.is_empty());
            let words = words.map(|word| match word {
                "FILE" => file.clone(),
                "DIR" => place.clone(),
                word => word.to_owned(),
            });
            let words: Vec<String> = words.collect();
            run(
                &program,
                &words.iter().map(String::as_str).collect::<Vec<_>>(),
            )
        })
    }
}

async fn save_one(tools: &Tools) {
    let etcd = Plan::new(Kind::Etcd).without_fsync().start();
    work(&mut etcd.client().await, 1, 100).await;
    save(etcd.endpoint(), Path::new(&tools.path("snapshot")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn output_and_exit_codes_match_etcdutl() {
    let tools = Tools::new();
    save_one(&tools).await;
    let mut wrong = Vec::new();
    for line in SAME.lines().filter(|line| !line.is_empty()) {
        let [ours, theirs] = tools.both(line);
        let is_error = |output: &ToolOutput| {
            output
                .errors
                .lines()
                .any(|line| line.starts_with("Error: "))
        };
        if (ours.code, &ours.answer, is_error(&ours))
            != (theirs.code, &theirs.answer, is_error(&theirs))
        {
            wrong.push(format!(
                "etcdutl {line}\n  ours: {ours:?}\n  etcd: {theirs:?}"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn help_lists_every_etcdutl_flag_and_command() {
    let tools = Tools::new();
    // Extracts all flags and all listed subcommands from a help text.
    let names = |text: &str| -> BTreeSet<String> {
        let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '-'));
        let flags = words.filter(|word| word.starts_with("--") && word.len() > 2);
        let listed = text.lines().filter_map(|line| line.strip_prefix("  "));
        let commands = listed.filter(|line| line.starts_with(|c: char| c.is_ascii_lowercase()));
        let commands = commands.filter_map(|line| line.split("  ").next());
        let commands = commands.filter(|name| !name.contains(' '));
        flags.chain(commands).map(str::to_owned).collect()
    };
    for command in HELP_COMMANDS {
        for line in [
            format!("{command} --help"),
            format!("{command} -h"),
            format!("help {command}"),
        ] {
            let [ours, theirs] = tools.both(&line);
            assert_eq!((ours.code, theirs.code), (0, 0), "{line}: {}", ours.errors);
            let theirs = names(&theirs.answer);
            assert!(theirs.contains("--write-out"), "{line}: {theirs:?}");
            let missing: Vec<_> = theirs.difference(&names(&ours.answer)).cloned().collect();
            assert!(
                missing.is_empty(),
                "{line}: no {missing:?} in\n{}",
                ours.answer
            );
        }
    }
}

#[test]
fn shells_complete_commands() {
    let tools = Tools::new();
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let [ours, theirs] = tools.both(&format!("completion {shell}"));
        assert_eq!((ours.code, theirs.code), (0, 0), "{shell}: {}", ours.errors);
        assert!(ours.answer.contains("restore"), "{shell}: {}", ours.answer);
    }
    let [ours, _] = tools.both("completion bash");
    let completed = "COMP_WORDS=(etcdutl snapshot re); COMP_CWORD=2; _etcdutl etcdutl re snapshot; echo ${COMPREPLY[@]}";
    let output = run(
        Path::new("bash"),
        &["-c", &format!("{}\n{completed}", ours.answer)],
    );
    assert_eq!(output.answer.trim(), "restore", "{}", output.errors);
}

/// The tool logs the messages that scripts and etcd's own tests wait for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_has_etcd_s_closing_lines() {
    let tools = Tools::new();
    save_one(&tools).await;
    for (line, closing) in [
        ("snapshot restore FILE --data-dir DIR", "added member"),
        ("defrag --data-dir DIR", "finished defragmenting directory"),
    ] {
        for output in tools.both(line) {
            assert_eq!(output.code, 0, "{line}: {}", output.errors);
            assert!(output.errors.contains(closing), "{line}: {}", output.errors);
        }
    }
    let path = tools.path("snapshot");
    let mut bytes = std::fs::read(&path).expect("it was saved");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).expect("the directory is ours");
    std::fs::remove_dir_all(tools.path("ours")).expect("it was restored");
    std::fs::remove_dir_all(tools.path("theirs")).expect("it was restored");
    let checksum_errors = tools
        .both("snapshot restore FILE --data-dir DIR")
        .map(|output| {
            let from = output.errors.find("Error: expected sha256 [");
            let from = from.unwrap_or_else(|| panic!("{}", output.errors));
            let text = &output.errors[from..];
            let end = text
                .match_indices(']')
                .nth(1)
                .expect("there are two lists")
                .0;
            text[..=end].to_owned()
        });
    assert_eq!(checksum_errors[0], checksum_errors[1]);
}

/// etcd can start on a database that Sternpost has defragmented, and no data is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_database_of_an_etcd_is_defragmented() {
    let tools = Tools::new();
    let mut etcd = Plan::new(Kind::Etcd).without_fsync().start();
    work(&mut etcd.client().await, 2, 300).await;
    let (data, copy) = (etcd.data_dir().display().to_string(), tools.path("copy"));
    let defragment = || run(&tools.ours, &["defrag", "--data-dir", &data]);
    let refused = defragment();
    assert_eq!(refused.code, 1);
    assert!(refused.errors.contains("in use"), "{}", refused.errors);
    etcd.stop();
    let copied = run(Path::new("cp"), &["-a", &data, &copy]);
    assert_eq!(copied.code, 0, "{}", copied.errors);
    let output = defragment();
    assert_eq!(output.code, 0, "{}", output.errors);
    etcd.restart();
    let original = Plan::new(Kind::Etcd).data_dir(Path::new(&copy)).start();
    let [mut found, mut expected] = [etcd.client().await, original.client().await];
    compare::check_history(&mut expected, &mut found).await;
    compare::check_leases_and_alarms(&mut expected, &mut found).await;
}

/// Operators run the tool as root, but the server runs as another user. All files in the data
/// directory must still belong to that user afterwards.
#[test]
fn root_leaves_no_files_that_the_member_cannot_read() {
    const OWNER: &str = "65534";
    let tools = Tools::new();
    let mut ours = Plan::new(Kind::Sternpost).start();
    ours.stop();
    let data = ours.data_dir().display().to_string();
    if run(Path::new("chown"), &["-R", OWNER, &data]).code != 0 {
        sternpost_conformance::skip("only root can change the owner of files");
        return;
    }
    let output = run(&tools.ours, &["defrag", "--data-dir", &data]);
    assert_eq!(output.code, 0, "{}", output.errors);
    let foreign = run(Path::new("find"), &[&data, "!", "-uid", OWNER]);
    assert_eq!((foreign.code, foreign.answer.as_str()), (0, ""));
}

#[test]
fn a_snapshot_that_root_restores_belongs_to_the_owner_of_the_directory() {
    const OWNER: &str = "65534";
    let (server, files) = (Target::fresh(Kind::Sternpost), TempDir::new().unwrap());
    let [file, data] =
        ["snapshot.db", "data"].map(|it| files.path().join(it).display().to_string());
    save(server.endpoint(), file.as_ref());
    std::fs::create_dir(&data).unwrap();
    if run(Path::new("chown"), &[OWNER, &data]).code != 0 {
        sternpost_conformance::skip("only root can change the owner of files");
        return;
    }
    let output = run(
        &Tools::new().ours,
        &["snapshot", "restore", &file, "--data-dir", &data],
    );
    assert_eq!(output.code, 0, "{}", output.errors);
    let foreign = run(Path::new("find"), &[&data, "!", "-uid", OWNER]);
    assert_eq!((foreign.code, foreign.answer.as_str()), (0, ""));
}

#[test]
fn a_backup_by_root_belongs_to_the_owner_of_its_directory() {
    const OWNER: &str = "65534";
    let (server, backups) = (Target::fresh(Kind::Sternpost), TempDir::new().unwrap());
    let backups = backups.path().display().to_string();
    if run(Path::new("chown"), &[OWNER, &backups]).code != 0 {
        sternpost_conformance::skip("only root can change the owner of files");
        return;
    }
    let mut save = std::process::Command::new(binaries::sternpost());
    save.args(["backup", "save", "--url", &backups]);
    assert!(
        save.env("ETCDCTL_ENDPOINTS", server.endpoint())
            .status()
            .unwrap()
            .success()
    );
    let foreign = run(Path::new("find"), &[&backups, "!", "-uid", OWNER]);
    assert_eq!((foreign.code, foreign.answer.as_str()), (0, ""));
}
