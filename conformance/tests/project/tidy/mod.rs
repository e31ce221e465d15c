//! Checks the project rules that neither the compiler nor clippy can check: each crate's
//! dependencies, the size of files, machine-specific paths, and links.

mod docs;
mod tracked;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Dependencies that a crate must not have. Dependencies that would form a cycle between our own
/// crates need no entry, because the compiler rejects them.
const FORBIDDEN: [(&str, &[&str]); 9] = [
    ("crates/bolt", &["tokio", "rocksdb", "prost"]),
    ("proto", &["tokio", "rocksdb", "openraft"]),
    (
        "storage",
        &["tokio", "tonic", "openraft", "rand", "axum", "hyper"],
    ),
    ("raft", &["rocksdb", "axum"]),
    (
        "crates/config",
        &["tokio", "sternpost-storage", "sternpost-raft"],
    ),
    ("crates/datadir", &["openraft", "rocksdb", "axum"]),
    ("crates/migrate", &["openraft", "rocksdb", "axum"]),
    ("server", &["openraft", "rocksdb"]),
    (
        "conformance",
        &[
            "openraft",
            "rocksdb",
            "sternpost-storage",
            "sternpost-raft",
            "sternpost-server",
        ],
    ),
];
/// The test lists files with more lines than this as candidates for a split.
const FILE_LINES_WARN: usize = 500;
/// Maximum number of lines in a file.
const FILE_LINES_MAX: usize = 700;

#[test]
fn crates_have_no_forbidden_dependencies() {
    for (krate, forbidden) in FORBIDDEN {
        let manifest = read(&root().join(krate).join("Cargo.toml"));
        for dependency in dependencies(&manifest) {
            assert!(
                !forbidden.contains(&dependency.as_str()),
                "{krate} must not depend on {dependency}"
            );
        }
    }
}

#[test]
fn only_raft_depends_on_openraft() {
    let mut manifests = files(&root());
    manifests.retain(|path| {
        path.ends_with("Cargo.toml") && dependencies(&read(path)).contains(&"openraft".into())
    });
    assert_eq!(manifests, [root().join("raft/Cargo.toml")]);
}

#[test]
fn files_are_short() {
    let mut found = Vec::new();
    for (path, text) in sources() {
        let lines = text.lines().count();
        if lines > FILE_LINES_MAX {
            found.push(format!("{}: {lines} lines", path.display()));
        } else if lines > FILE_LINES_WARN {
            println!("{}: {lines} lines; consider a split", path.display());
        }
    }
    none("files too long", &found);
}

#[test]
fn no_file_contains_a_machine_specific_path() {
    let roots = ["work", "home", "root", "Users"].map(|dir| format!("/{dir}/"));
    let mut found = Vec::new();
    for path in files(&root()) {
        let Ok(text) = fs::read_to_string(&path) else {
            continue;
        };
        for (number, line) in text.lines().enumerate() {
            // Match the directory only at the start of a word, so that `docs/work/x` is allowed.
            let mut words = line.split([' ', '"', '\'', '`', '=', '(', ':']);
            if words.any(|word| roots.iter().any(|dir| word.starts_with(dir))) {
                found.push(format!("{}:{}: {line}", path.display(), number + 1));
            }
        }
    }
    none("absolute paths of a machine", &found);
}

/// Several clones of the repository can share one build directory and thus the compiled tests. A
/// test must therefore find the sources at run time: a path that was embedded at compile time may
/// point into another clone.
#[test]
fn no_source_embeds_the_build_directory() {
    let place = concat!("env!(\"CARGO_", "MANIFEST_DIR");
    let sources = sources().into_iter();
    let found = sources.filter(|(_, text)| text.contains(place));
    let found: Vec<String> = found.map(|(path, _)| path.display().to_string()).collect();
    none("paths from compile time", &found);
}

/// A test takes its size and its seeds from `sternpost_size`, not from variables of its own.
#[test]
fn tests_and_scripts_name_few_variables() {
    let paths = ["conformance", "scripts"].map(|dir| files(&root().join(dir)));
    let text: String = paths
        .iter()
        .flatten()
        .flat_map(fs::read_to_string)
        .collect();
    let words = text.split(|c: char| !c.is_ascii_uppercase() && c != '_');
    let names: BTreeSet<_> = words
        .filter_map(|it| it.strip_prefix("STERNPOST_"))
        .filter(|it| !it.is_empty())
        .collect();
    assert!(names.len() <= 20, "{names:?}");
}

fn none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

/// The repository root, relative to the crate's directory, where cargo runs the tests. A relative
/// path keeps the tests working in any copy of the sources.
fn root() -> PathBuf {
    PathBuf::from("..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Names in `[dependencies]` and `[build-dependencies]`. Tests may have other dependencies.
fn dependencies(manifest: &str) -> Vec<String> {
    let mut inside = false;
    let mut names = Vec::new();
    for line in manifest.lines() {
        if let Some(section) = line.strip_prefix('[') {
            inside =
                section.starts_with("dependencies]") || section.starts_with("build-dependencies]");
        } else if inside && line.starts_with(|c: char| c.is_ascii_alphabetic()) {
            let end = line.find(['.', ' ', '=']).unwrap_or(line.len());
            names.push(line[..end].to_owned());
        }
    }
    names
}

/// All Rust sources, by path relative to the root.
fn sources() -> BTreeMap<PathBuf, String> {
    let root = root();
    let rust = files(&root)
        .into_iter()
        .filter(|path| path.extension().is_some_and(|end| end == "rs"));
    rust.map(|path| {
        let short = path
            .strip_prefix(&root)
            .expect("found below the root")
            .to_owned();
        (short, read(&path))
    })
    .collect()
}

/// All files of the project, without build output, hidden files and data directories.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    for entry in entries {
        let path = entry.expect("the directory is readable").path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if name.starts_with('.')
            || ["target", "bin", "data", "default.etcd", "node_modules"].contains(&name.as_str())
        {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found
}
