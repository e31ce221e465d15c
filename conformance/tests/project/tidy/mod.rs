//! Checks project rules that the compiler does not check. The rules cover each crate's
//! dependencies, the determinism of the state machine, the length of files and functions, leftovers
//! such as `todo!`, wording, and the size of tracked files. The checks read the source text and
//! assume that rustfmt has formatted it.

mod docs;
mod tracked;
mod words;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Dependencies that a crate must not have. Dependencies that would form a cycle between our own
/// crates need no entry, because the compiler rejects them.
const FORBIDDEN: [(&str, &[&str]); 8] = [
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
/// Names that the deterministic state machine must not use: clocks, threads, random numbers, and
/// hash maps, whose iteration order varies.
const NOT_IN_STORAGE: [&str; 10] = [
    "tokio::",
    "tonic::",
    "openraft::",
    "rand::",
    "std::time",
    "std::thread",
    "HashMap",
    "HashSet",
    "SystemTime",
    "Instant",
];
/// The test lists files with more lines than this as candidates for a split.
const FILE_LINES_WARN: usize = 500;
/// Maximum number of lines in a file.
const FILE_LINES_MAX: usize = 700;
/// Maximum number of lines in a function, without comments and empty lines.
const FUNCTION_LINES_MAX: usize = 70;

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
fn only_raft_names_openraft() {
    for (path, text) in sources() {
        if !path.starts_with("raft") && !path.starts_with("conformance") {
            let named = code(&text).any(|(_, line)| line.contains("openraft::"));
            assert!(!named, "{} uses openraft; only raft may", path.display());
        }
    }
}

#[test]
fn the_core_is_deterministic() {
    let only_in_tests = files_only_in_tests();
    let mut found = Vec::new();
    for (path, text) in sources() {
        if !path.starts_with("storage/src") || is_test_file(&path) || only_in_tests.contains(&path)
        {
            continue;
        }
        for (number, line) in code(&text) {
            for word in NOT_IN_STORAGE {
                if line.contains(word) {
                    found.push(format!("{}:{number}: {word}", path.display()));
                }
            }
        }
    }
    none("non-deterministic code in storage", &found);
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
fn functions_are_short() {
    let mut found = Vec::new();
    for (path, text) in sources() {
        for (name, line, length) in functions(&text) {
            if length > FUNCTION_LINES_MAX {
                found.push(format!(
                    "{}:{line}: {name} has {length} lines",
                    path.display()
                ));
            }
        }
    }
    none("functions too long", &found);
}

#[test]
fn no_unfinished_code_skipped_tests_or_unwraps() {
    let open = ["todo", "unimplemented"].map(|name| format!("{name}!("));
    let skipped = format!("#[{}", "ignore");
    let unwrap = format!(".{}()", "unwrap");
    let only_in_tests = files_only_in_tests();
    let mut found = Vec::new();
    for (path, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            let line = line.trim_start();
            if !line.starts_with("//") && open.iter().any(|word| line.contains(word)) {
                found.push(format!(
                    "{}:{}: unfinished code",
                    path.display(),
                    number + 1
                ));
            }
            if line.starts_with(&skipped) {
                found.push(format!("{}:{}: skipped test", path.display(), number + 1));
            }
        }
        if is_test_file(&path) || only_in_tests.contains(&path) {
            continue;
        }
        for (number, line) in code(&text) {
            if line.contains(&unwrap) {
                found.push(format!("{}:{number}: {unwrap}", path.display()));
            }
        }
    }
    none("leftovers", &found);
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

/// Whether a file contains only tests, or models and drivers for tests.
fn is_test_file(path: &Path) -> bool {
    let mut parts = path
        .components()
        .map(|part| part.as_os_str().to_string_lossy());
    parts.any(|part| ["tests", "tests.rs", "testing", "benches", "examples"].contains(&&*part))
}

/// Files that are included by `#[cfg(test)] mod name;`.
fn files_only_in_tests() -> Vec<PathBuf> {
    let mut found = Vec::new();
    for (path, text) in sources() {
        let dir = path.parent().expect("a source is in a directory");
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (number, _) in lines
            .iter()
            .enumerate()
            .filter(|(_, line)| **line == "#[cfg(test)]")
        {
            let mut below = lines[number + 1..].iter();
            let item = below.find(|line| !line.starts_with("#["));
            let item = item.map(|line| {
                line.split_once(") ")
                    .map_or(*line, |(_visibility, rest)| rest)
            });
            let name = item.and_then(|line| line.strip_prefix("mod ")?.strip_suffix(';'));
            if let Some(name) = name {
                found.push(dir.join(format!("{name}.rs")));
                found.push(path.with_extension("").join(format!("{name}.rs")));
            }
        }
    }
    found
}

/// The lines of code with their numbers, without comments and `#[cfg(test)]` items.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut hidden: Option<usize> = None;
    let mut lines = text.lines().enumerate();
    std::iter::from_fn(move || {
        for (number, line) in lines.by_ref() {
            let bare = line.trim_start();
            let indent = line.len() - bare.len();
            if let Some(depth) = hidden {
                // rustfmt puts the end of an item, `}` or `;`, at the indentation of its start.
                let ends = indent == depth && (bare.starts_with('}') || bare.ends_with(';'));
                if ends {
                    hidden = None;
                }
                continue;
            }
            if bare.starts_with("#[cfg(test)]") {
                hidden = Some(indent);
                continue;
            }
            if !bare.starts_with("//") {
                return Some((number + 1, line));
            }
        }
        None
    })
}

/// Name, first line and number of code lines of each function. rustfmt puts the closing brace at
/// the indentation of the function.
fn functions(text: &str) -> Vec<(String, usize, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for (number, line) in lines.iter().enumerate() {
        let bare = line.trim_start();
        let Some(name) = function_name(bare) else {
            continue;
        };
        let depth = line.len() - bare.len();
        let close = format!("{}}}", " ".repeat(depth));
        let end = lines[number..].iter().position(|line| **line == close);
        if let Some(end) = end.filter(|_| !bare.ends_with(';')) {
            let inside = &lines[number + 1..number + end.max(1)];
            let counts = |line: &&&str| !line.trim().is_empty() && !line.trim().starts_with("//");
            found.push((
                name.to_owned(),
                number + 1,
                inside.iter().filter(counts).count(),
            ));
        }
    }
    found
}

fn function_name(line: &str) -> Option<&str> {
    let mut rest = line;
    for word in [
        "pub ",
        "pub(crate) ",
        "pub(super) ",
        "const ",
        "async ",
        "unsafe ",
    ] {
        rest = rest.strip_prefix(word).unwrap_or(rest);
    }
    let rest = rest.strip_prefix("fn ")?;
    rest.split(['(', '<']).next()
}
