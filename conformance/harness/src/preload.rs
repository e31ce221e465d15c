//! Builds small C libraries for `LD_PRELOAD`. They replace libc functions in a server process.

use crate::binaries;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The variable of the dynamic linker that names libraries to load first.
pub const VARIABLE: &str = "LD_PRELOAD";

/// Appends `more` to a server's environment variables. If both lists set `LD_PRELOAD`, the two
/// values are joined, so that all libraries are loaded.
#[must_use]
pub fn with(
    mut variables: Vec<(String, PathBuf)>,
    more: Vec<(String, PathBuf)>,
) -> Vec<(String, PathBuf)> {
    for (name, value) in more {
        let mut present = variables.iter_mut();
        match present.find(|(other, _)| *other == name && name == VARIABLE) {
            Some((_, libraries)) => {
                libraries.as_mut_os_string().push(":");
                libraries.as_mut_os_string().push(value);
            }
            None => variables.push((name, value)),
        }
    }
    variables
}

/// Compiles `source`, a path relative to `conformance/`, into `dir` with these compiler options.
/// Returns the path for `LD_PRELOAD`.
///
/// # Panics
/// When there is no C compiler, or the compilation fails.
#[must_use]
pub fn library(source: &str, options: &[String], dir: &Path) -> PathBuf {
    let source = binaries::conformance_dir().join(source);
    let library = dir.join("preload.so");
    let built = Command::new("cc")
        .args([
            "-std=gnu23",
            "-shared",
            "-fPIC",
            "-O1",
            "-Wall",
            "-Werror",
            "-o",
        ])
        .args([&library, &source])
        .args(options)
        .arg("-ldl")
        .output()
        .expect("there is a C compiler");
    let errors = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success(), "{errors}");
    library
}
