//! Checks the patches in `planted/`, each of which plants a deliberate bug. Every patch must apply
//! to the current sources, and its header must say what the patch breaks and which tests must fail.
//! `make planted` runs those tests. This file also checks the list of generated mutants that are
//! allowed to survive mutation testing (`make mutants`).

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use sternpost_conformance::binaries::{conformance_dir, root};

/// The patch that adds the function `mutant`. Each of the other patches calls this function to
/// decide whether its bug is switched on.
const SWITCH: &str = "0000-switch.patch";
/// The directories with the product's sources.
const PRODUCT: [&str; 5] = ["proto", "storage", "raft", "server", "crates"];

/// One planted bug.
struct Mutant {
    file: String,
    name: String,
    breaks: String,
    /// The tests that must catch the bug. Each entry is the kind of test and the command that runs
    /// it.
    caught_by: Vec<(String, String)>,
    diff: String,
}

#[test]
fn every_patch_applies_after_those_before_it() {
    let copy = tempfile::tempdir().expect("the temporary directory is writable");
    for file in touched() {
        let (from, to) = (root().join(&file), copy.path().join(&file));
        fs::create_dir_all(to.parent().expect("a source is in a directory"))
            .expect("the copy is writable");
        if from.exists() {
            fs::copy(from, to).expect("the copy is writable");
        }
    }
    git(copy.path(), &["init", "-q"]);
    for patch in patches() {
        let patch = patch.to_string_lossy().into_owned();
        git(copy.path(), &["apply", &patch]);
    }
}

#[test]
fn every_header_names_the_bug_and_the_tests_that_catch_it() {
    let mut names = BTreeSet::new();
    for mutant in mutants() {
        let Mutant { file, name, .. } = &mutant;
        assert!(file.ends_with(&format!("-{name}.patch")), "{file}: {name}");
        assert!(names.insert(name.clone()), "{name} is there twice");
        assert!(!mutant.breaks.is_empty(), "{name} breaks nothing");
        assert!(!mutant.caught_by.is_empty(), "no test catches {name}");
        assert!(
            mutant.diff.contains(&format!("mutant(\"{name}\")")),
            "{name}: not switched"
        );
        for (suite, command) in &mutant.caught_by {
            assert!(
                !suite.is_empty() && command.contains("cargo test "),
                "{name}: {command}"
            );
        }
    }
}

/// A command whose filter selects no test would pass with and without the bug.
#[test]
fn every_test_filter_matches_a_function_or_module() {
    let dirs = PRODUCT.into_iter().chain(["conformance"]);
    let files = dirs.flat_map(|dir| sources(&root().join(dir)));
    let text: String = files.flat_map(fs::read_to_string).collect();
    let words: Vec<&str> = text.split_whitespace().collect();
    let definitions = words
        .windows(2)
        .filter(|pair| ["fn", "mod"].contains(&pair[0]));
    let names: Vec<&str> = definitions.map(|pair| pair[1]).collect();
    for mutant in mutants() {
        for (_, command) in &mutant.caught_by {
            let (_, arguments) = command.split_once("cargo test ").expect("a test command");
            let mut arguments = arguments.split_whitespace();
            while let Some(word) = arguments.next() {
                if ["--test", "--bin", "--features", "-p"].contains(&word) {
                    arguments.next();
                } else if !word.starts_with('-') {
                    let last = word
                        .rsplit(':')
                        .find(|part| !part.is_empty())
                        .unwrap_or(word);
                    let is_defined = names.iter().any(|name| name.contains(last));
                    assert!(is_defined, "{}: no test matches {word}", mutant.file);
                }
            }
        }
    }
}

#[test]
fn product_sources_do_not_contain_the_switch() {
    for krate in PRODUCT {
        for file in sources(&root().join(krate)) {
            let text = fs::read_to_string(&file).expect("a source is text");
            let has_switch = text.contains("STERNPOST_MUTANT") || text.contains("mutant(");
            assert!(!has_switch, "{} contains the switch", file.display());
        }
    }
}

#[test]
fn every_accepted_survivor_has_a_reason_and_still_exists() {
    let kinds = [
        "Equivalent",
        "Performance",
        "Logging",
        "Unreachable in tests",
        "Other suite",
    ];
    let list = conformance_dir().join("planted/accepted.tsv");
    let list = fs::read_to_string(list).expect("the list is text");
    for line in list.lines().skip(1) {
        let [file, change, reason] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("expected three columns: {line}");
        };
        let kind = reason.split_once(": ").map(|(kind, _)| kind);
        assert!(kind.is_some_and(|kind| kinds.contains(&kind)), "{line}");
        let source = fs::read_to_string(root().join(file)).expect(line);
        if let Some((_, path)) = change.rsplit_once(" in ") {
            let function = path.rsplit(':').next().unwrap_or(path);
            assert!(source.contains(&format!("fn {function}")), "{line}");
        }
    }
}

fn mutants() -> Vec<Mutant> {
    let files = patches().into_iter().filter(|path| !path.ends_with(SWITCH));
    files.map(|path| parse(&path)).collect()
}

fn parse(path: &Path) -> Mutant {
    let text = fs::read_to_string(path).expect("a patch is text");
    let (header, diff) = text.split_once("\n\n").expect("a header, then the patch");
    let field = |name: &str| -> Vec<String> {
        let lines = header.lines();
        let values = lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        values.map(str::to_owned).collect()
    };
    let rules = field("Caught-by").into_iter().map(|rule| {
        let (suite, command) = rule.split_once(": ").expect("rung: command");
        (suite.to_owned(), command.to_owned())
    });
    Mutant {
        file: path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
        name: field("Mutant").concat(),
        breaks: field("Breaks").concat(),
        caught_by: rules.collect(),
        diff: diff.to_owned(),
    }
}

/// The patches in the order in which they are applied.
fn patches() -> Vec<PathBuf> {
    let entries = fs::read_dir(conformance_dir().join("planted")).expect("the patches are kept");
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| path.extension().is_some_and(|end| end == "patch"))
        .collect();
    files.sort();
    assert!(files.first().is_some_and(|first| first.ends_with(SWITCH)));
    files
}

/// All source files that the patches change.
fn touched() -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    for patch in patches() {
        let text = fs::read_to_string(patch).expect("a patch is text");
        let lines = text.lines().filter_map(|line| line.strip_prefix("+++ b/"));
        files.extend(lines.map(str::to_owned));
    }
    files
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a crate is a directory") {
        let path = entry.expect("the directory is readable").path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|end| end == "rs") {
            found.push(path);
        }
    }
    found
}

fn git(dir: &Path, arguments: &[&str]) {
    let output = Command::new("git")
        .current_dir(dir)
        .args(arguments)
        .output()
        .expect("git is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "git {arguments:?}: {errors}");
}
