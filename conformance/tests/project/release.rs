//! The runner of `make conformance`, with parts that stand in for the real ones.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};
use sternpost_conformance::binaries::root;
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::{skip, wait};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// Reports a test with two seeds and a repeat, and a failure of that test if `fails` exists.
const NEXTEST: &str = r#"#!/bin/sh
echo "$STERNPOST_SECONDS $*" >>calls
mkdir -p target/nextest/long && cd target/nextest/long
printf 'SEED a::b: 41\nREPEATED a::b: etcd\nSEED a::b: 42\n' >notes.txt
[ ! -e ../../../fails ] || failure='<failure>panicked at a.rs: lost</failure>'
echo "<testsuites><testcase name='a::b'>$failure</testcase></testsuites>" >junit.xml
[ -z "$failure" ]
"#;

/// A repository with a binary, a list of parts and a stand-in for `scripts/nextest.sh`.
struct Project(TempDir);

impl Project {
    fn create(parts: &str) -> Option<Self> {
        let project = Self(tempfile::tempdir().expect("the temporary directory is writable"));
        if project.0.path().metadata().expect("it exists").uid() != 0 {
            skip("make conformance needs root");
            return None;
        }
        for (name, text) in [
            ("parts.toml", parts),
            ("scripts/nextest.sh", NEXTEST),
            ("binary", "1"),
            (".gitignore", "*"),
        ] {
            project.write(name, text);
        }
        let commit =
            "git init -q && git -c user.name=a -c user.email=a@b commit -qm a --allow-empty";
        let mut shell = Command::new("sh");
        let status = shell.args(["-c", commit]).current_dir(&project.0).status();
        assert!(status.expect("sh is installed").success());
        Some(project)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("it is inside")).expect("the project is ours");
        fs::write(&path, text).expect("the project is ours");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
    }

    /// Reads a file and removes it.
    fn take(&self, name: &str) -> String {
        let text = fs::read_to_string(self.path(name)).unwrap_or_default();
        let _ = fs::remove_file(self.path(name));
        text
    }

    fn start(&self, arguments: &[&str]) -> Child {
        Command::new("python3")
            .arg("-B")
            .arg(root().join("conformance/release"))
            .args(["--parts=parts.toml", "--binary=binary"])
            .args(arguments)
            .current_dir(&self.0)
            .env_clear()
            .env("PATH", env::var("PATH").expect("there is a PATH"))
            .env("TMPDIR", self.0.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("Python is installed")
    }

    fn run(&self, arguments: &[&str]) -> (bool, String) {
        finish(self.start(arguments))
    }
}

/// Returns whether the run has passed, and its output with single spaces.
fn finish(run: Child) -> (bool, String) {
    let output = run.wait_with_output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    let words: Vec<&str> = text.split_whitespace().collect();
    (output.status.success(), words.join(" "))
}

#[test]
fn a_failed_part_prints_a_command_and_is_the_only_one_to_run_again() {
    let parts = r#"
        one = { about = "", steps = [{ command = "echo one >>calls" }] }
        two = { about = "", steps = [{ tests = "test(a)", seconds = 7 }, { tests = "all()" }] }
    "#;
    let Some(project) = Project::create(parts) else {
        return;
    };
    let two = "14 --run-ignored=all -E (test(a))\n60 --run-ignored=all -E (all()) - (test(a))\n";
    project.write("fails", "");
    let (passed, text) = project.run(&["--scale=2"]);
    assert!(!passed && text.contains("a::b: seeds 41-42"), "{text}");
    assert!(
        text.contains("repeat with: STERNPOST_SEEDS=41-42 "),
        "{text}"
    );
    assert!(text.contains("PARTS=two SCALE=2 TESTS=a::b"), "{text}");
    assert_eq!(project.take("calls"), format!("one\n{two}"));

    project.take("fails");
    let (passed, text) = project.run(&["--scale=2"]);
    assert!(passed && text.contains(" all 3 2 2 0 "), "{text}");
    assert_eq!(project.take("calls"), two);

    assert!(project.run(&["--scale=2", "one"]).0);
    assert_eq!(project.take("calls"), "one\n", "a named part always runs");
    project.write("binary", "2");
    assert!(project.run(&["--scale=2"]).0);
    assert_eq!(project.take("calls"), format!("one\n{two}"));
}

#[test]
fn an_interrupted_part_leaves_nothing_behind_and_runs_again() {
    let group = match Group::create(&[Limit::Cpu(100_000)]) {
        Ok(group) => group,
        Err(why) => return skip(&format!("no cgroup: {why}")),
    };
    let beside = group.directories().next().expect("there is one");
    let left = beside.with_file_name("sternpost-${TMPDIR##*/}-1-0");
    let parts = r#"
        one = { about = "", steps = [{ command = "echo one >>calls" }] }
        two = { about = "", steps = [{ command = "echo two >>calls; ./hang" }] }
    "#;
    let project = Project::create(parts).expect("only root can create cgroups");
    let hang = format!(
        "#!/bin/sh -e\necho {left:?} >group; mkdir {left:?} volume\n\
         mount -t tmpfs none volume; touch volume/file\n\
         echo $$ >{left:?}/cgroup.procs; setsid -f flock lock sh -c 'touch hangs; sleep 100'\n\
         sleep 100"
    );
    project.write("hang", &hang);
    let run = project.start(&[]);
    wait::until("the part hangs", LIMIT, || {
        project.path("hangs").exists().then_some(())
    });
    interrupt(&run);
    let (passed, text) = finish(run);
    assert!(!passed && text.contains("two not run"), "{text}");
    let left = PathBuf::from(project.take("group").trim());
    assert!(left.is_absolute() && !left.exists());
    assert!(!project.path("volume/file").exists());
    assert!(is_unlocked(&project.path("lock")), "a process is left");

    project.write("hang", "");
    assert!(project.run(&[]).0);
    assert_eq!(project.take("calls"), "one\ntwo\ntwo\n");
}

fn interrupt(run: &Child) {
    let mut kill = Command::new("kill");
    let status = kill.args(["-INT", &run.id().to_string()]).status();
    assert!(status.expect("kill is installed").success());
}

fn is_unlocked(path: &Path) -> bool {
    fs::File::open(path).expect("it exists").try_lock().is_ok()
}

/// A step that matches all tests must not precede another, which would then have none.
#[test]
fn the_last_filter_of_the_real_parts_takes_all_remaining_tests() {
    let parts = fs::read_to_string(root().join("conformance/release/parts.toml")).unwrap();
    let filters = parts.split("tests = ").skip(1);
    let is_own = |step: &&str| {
        let step = step.split("\n\n").next().unwrap();
        !step.contains("variables = ") && !step.contains("executable = ")
    };
    let last = filters.filter(is_own).last().unwrap();
    assert!(last.starts_with(r#""all()""#), "{last}");
}
