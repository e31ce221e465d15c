//! Links RocksDB's C++ library statically, so that the server runs on systems with an older one.
//!
//! `librocksdb-sys` passes `-lstdc++`, on which `-static-libstdc++` has no effect. But the linker
//! takes the first directory that has either form of a library, so it gets a directory with only
//! the static one.

use std::{env, fs, io, path::PathBuf, process::Command};

const ARCHIVE: &str = "libstdc++.a";

/// Without the archive, which is a separate package in Fedora, the link stays dynamic.
/// `scripts/dist.sh` refuses such a binary.
pub fn link_statically() -> io::Result<()> {
    let (Some(archive), Some(out)) = (find_archive(), env::var_os("OUT_DIR")) else {
        return Ok(());
    };
    let out = PathBuf::from(out);
    // `fs::copy` would keep a read-only mode, and fail in the next build.
    fs::write(out.join(ARCHIVE), fs::read(&archive)?)?;
    println!("cargo::rerun-if-changed={}", archive.display());
    println!("cargo::rustc-link-search=native={}", out.display());
    Ok(())
}

fn find_archive() -> Option<PathBuf> {
    let linker = env::var_os("RUSTC_LINKER").unwrap_or_else(|| "cc".into());
    let output = Command::new(linker)
        .arg(format!("-print-file-name={ARCHIVE}"))
        .output()
        .ok()?;
    let path = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim());
    path.is_file().then_some(path)
}
