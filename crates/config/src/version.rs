//! The version numbers that this server reports.

use std::sync::OnceLock;

/// Sternpost's version. Between releases it ends in `-dev`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The etcd version whose behaviour this server implements.
pub const ETCD_VERSION: &str = "3.7.5";
/// The cluster version. Only major and minor are significant.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// For each minor version of etcd 3, the first patch release that applies entries as Sternpost does
/// in a mixed cluster.
const TESTED_ETCD: [(u64, u64); 3] = [(5, 36), (6, 14), (7, 1)];

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit of this build, unless it is empty. `main` passes it at run time, because a
/// constant here would recompile most crates after each commit.
pub fn set_commit(commit: &'static str) {
    if !commit.is_empty() {
        COMMIT.get_or_init(|| commit);
    }
}

/// The commit of this build, or etcd's text for an unknown one.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("Not provided")
}

/// The version and the commit, such as `0.2.0+1a2b3c4d`.
pub fn build() -> String {
    match COMMIT.get() {
        Some(commit) => format!("{VERSION}+{commit}"),
        None => VERSION.to_owned(),
    }
}

/// Parses major and minor of a full version such as `3.7.0`, with or without a pre-release or
/// build suffix.
pub fn major_minor(text: &str) -> Option<(u64, u64)> {
    let text = text
        .split_once('+')
        .map_or(text, |(version, _build)| version);
    let text = text
        .split_once('-')
        .map_or(text, |(version, _pre_release)| version);
    let mut parts = text.split('.').map(|part| part.parse::<u64>().ok());
    let (major, minor, _patch) = (parts.next()??, parts.next()??, parts.next()??);
    parts.next().is_none().then_some((major, minor))
}

/// Like [`major_minor`], but also accepts `3.7` without a patch number, as etcd does for the
/// target of a downgrade and for the storage version.
pub fn major_minor_lenient(text: &str) -> Option<(u64, u64)> {
    major_minor(text).or_else(|| major_minor(&format!("{text}.0")))
}

/// The patch number of a full version.
pub fn patch(text: &str) -> Option<u64> {
    text.split(['.', '-', '+']).nth(2)?.parse().ok()
}

/// If this etcd can be mixed with Sternpost but applies some entries differently, the release to
/// upgrade it to.
pub fn etcd_upgrade_for(version: &str) -> Option<String> {
    let mut tested = TESTED_ETCD.into_iter();
    let (minor, first) = tested.find(|(minor, _)| major_minor(version) == Some((3, *minor)))?;
    (patch(version)? < first).then(|| format!("3.{minor}.{first}"))
}

/// The output of `--version`: etcd's lines, which scripts parse, followed by our own version.
pub fn lines() -> String {
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: {}\nGo Version: none (Rust {})\nGo OS/Arch: {}/{}\nSternpost Version: {VERSION}\n",
        commit(),
        env!("CARGO_PKG_RUST_VERSION"),
        std::env::consts::OS,
        arch(),
    )
}

/// The CPU architecture as Go names it.
pub fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_output_has_etcd_format() {
        let lines = lines();
        assert!(lines.starts_with("etcd Version: 3.7.5\nGit SHA: "));
        assert!(
            lines.contains("\nGo Version: ")
                && lines.contains("\nGo OS/Arch: ")
                && lines.contains("\nSternpost Version: ")
        );
    }

    #[test]
    fn untested_patch_releases_get_an_upgrade() {
        for (version, upgrade) in [
            ("3.5.35", "3.5.36"),
            ("3.6.0", "3.6.14"),
            ("3.7.0", "3.7.1"),
        ] {
            assert_eq!(etcd_upgrade_for(version).as_deref(), Some(upgrade));
            assert_eq!(etcd_upgrade_for(upgrade), None);
        }
        assert_eq!(etcd_upgrade_for("3.4.37"), None);
    }

    #[test]
    fn versions_are_read_as_etcd_reads_them() {
        for text in ["3.6", "3.6.0", "3.6.9", "3.6.0-rc.1+x", "03.06"] {
            assert_eq!(major_minor_lenient(text), Some((3, 6)), "{text}");
        }
        for text in ["", "x", "3", "3.", "3.6.0.0", "3.x", "-3.6", "v3.6"] {
            assert_eq!(major_minor_lenient(text), None, "{text}");
        }
    }
}
