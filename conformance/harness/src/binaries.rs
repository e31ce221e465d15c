//! Locates the programs under test.
//!
//! `STERNPOST_BIN` names the Sternpost binary. The default is the development build in cargo's
//! target directory. `STERNPOST_REFERENCE_BIN` names the directory of the reference etcd (default:
//! `conformance/reference/bin`). The other third-party programs are there too.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// The server implementation under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Our server.
    Sternpost,
    /// The reference etcd.
    Etcd,
}

impl Kind {
    /// The name used in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sternpost => "sternpost",
            Self::Etcd => "etcd",
        }
    }

    /// The path of the server binary.
    ///
    /// # Panics
    /// When the binary has not been built.
    #[must_use]
    pub fn program(self) -> PathBuf {
        match self {
            Self::Sternpost => sternpost(),
            Self::Etcd => etcd(),
        }
    }
}

/// The path of the Sternpost binary.
///
/// # Panics
/// When the binary is missing: build it with `make build`.
#[must_use]
pub fn sternpost() -> PathBuf {
    static BUILT: LazyLock<PathBuf> = LazyLock::new(|| target_dir().join("debug/sternpost"));
    let path = env::var_os("STERNPOST_BIN").map_or_else(|| BUILT.clone(), PathBuf::from);
    existing(path, "make build")
}

/// The path of the previous release of Sternpost, or of the one in `STERNPOST_PREVIOUS_BIN`. The first
/// call on a machine builds it.
///
/// # Panics
/// When it can't be built.
#[must_use]
pub fn previous_release() -> PathBuf {
    if let Some(given) = env::var_os("STERNPOST_PREVIOUS_BIN") {
        return given.into();
    }
    let mut script = Command::new(root().join("scripts/previous-release.sh"));
    let output = script.stderr(Stdio::inherit()).output();
    let output = output.expect("the script starts");
    assert!(output.status.success(), "the release can't be built");
    String::from_utf8_lossy(&output.stdout).trim().into()
}

/// The path of the reference server.
///
/// # Panics
/// When the binary is missing: build it with `make reference`.
#[must_use]
pub fn etcd() -> PathBuf {
    reference("server")
}

/// The path of etcd 3.5, 3.6 or 3.7.
///
/// # Panics
/// When the binary is missing: `scripts/older-etcd.sh` builds the older ones.
#[must_use]
pub fn etcd_of(version: &str) -> PathBuf {
    let older = reference_dir().join(format!("etcd-{version}"));
    match version {
        "3.7" => etcd(),
        _ => existing(older, "scripts/older-etcd.sh"),
    }
}

/// The path of the unmodified `etcdctl`.
///
/// # Panics
/// As [`etcd`].
#[must_use]
pub fn etcdctl() -> PathBuf {
    reference("etcdctl")
}

/// The path of the unmodified `etcdutl`.
///
/// # Panics
/// As [`etcd`].
#[must_use]
pub fn etcdutl() -> PathBuf {
    reference("etcdutl")
}

/// The path of etcd's `benchmark` tool.
///
/// # Panics
/// As [`etcd`].
#[must_use]
pub fn benchmark() -> PathBuf {
    reference("benchmark")
}

/// The path of a program in the reference directory or on the `PATH`.
#[must_use]
pub fn installed(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut dirs = std::iter::once(reference_dir()).chain(env::split_paths(&path));
    dirs.find_map(|dir| Some(dir.join(name)).filter(|program| program.is_file()))
}

/// The path of the Kubernetes API server.
///
/// # Panics
/// When the binary is missing: `scripts/kubernetes.sh` builds it, which takes some minutes.
#[must_use]
pub fn kube_apiserver() -> PathBuf {
    existing(
        reference_dir().join("kube-apiserver"),
        "scripts/kubernetes.sh",
    )
}

/// The top directory of the clone that contains the current directory.
///
/// The path is not fixed at compile time, because several clones may share one target directory.
///
/// # Panics
/// When the current directory is not in a clone.
#[must_use]
pub fn root() -> PathBuf {
    let here = env::current_dir().expect("the current directory exists");
    let mut above = here.ancestors();
    let found = above.find(|dir| dir.join("conformance/Cargo.toml").is_file());
    let found =
        found.unwrap_or_else(|| panic!("{} is not inside a clone of Sternpost", here.display()));
    found.to_owned()
}

/// The `conformance` directory, which contains the reference build and the client programs in other
/// languages.
///
/// # Panics
/// As [`root`].
#[must_use]
pub fn conformance_dir() -> PathBuf {
    root().join("conformance")
}

fn reference(name: &str) -> PathBuf {
    existing(reference_dir().join(name), "make reference")
}

fn reference_dir() -> PathBuf {
    let dir = env::var_os("STERNPOST_REFERENCE_BIN");
    dir.map_or_else(|| conformance_dir().join("reference/bin"), PathBuf::from)
}

/// Asks cargo where it puts the binaries. The path of a test's own executable doesn't tell.
fn target_dir() -> PathBuf {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(root())
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo starts");
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("cargo describes the workspace");
    let dir = metadata["target_directory"].as_str();
    dir.expect("cargo names its target directory").into()
}

fn existing(path: PathBuf, how: &str) -> PathBuf {
    assert!(path.is_file(), "{} is missing: run `{how}`", path.display());
    path
}
