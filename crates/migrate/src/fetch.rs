//! Downloads a snapshot of the source.

use crate::{errors::MigrateError, source::SourceCluster};
use anyhow::anyhow;
use std::{fs, io::Write as _, path::Path};
use sternpost_datadir::snapshot::File;
use tokio::runtime::Runtime;

/// Maximum number of retries. Each one downloads the whole snapshot again.
const ATTEMPTS: usize = 5;

/// Downloads a snapshot to `scratch` and verifies its SHA-256. The file is unlinked right away, so
/// its disk space is free as soon as it is closed. `on_progress` is called with the number of bytes
/// received so far.
pub fn snapshot(
    source: &SourceCluster,
    runtime: &Runtime,
    scratch: &Path,
    on_progress: &mut dyn FnMut(u64),
) -> Result<File, MigrateError> {
    let path = &scratch.join("snapshot");
    let file = save_verified(source, runtime, path, on_progress)?;
    fs::remove_file(path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    Ok(file)
}

/// Downloads a snapshot to `path` and verifies its SHA-256.
pub fn save_verified(
    source: &SourceCluster,
    runtime: &Runtime,
    path: &Path,
    on_progress: &mut dyn FnMut(u64),
) -> Result<File, MigrateError> {
    let mut attempts = 1..=ATTEMPTS;
    loop {
        let attempt = attempts.next();
        match runtime.block_on(save(source, path, on_progress)) {
            Ok(()) => break,
            Err(MigrateError::Unreachable(_)) if attempt.is_some() => source.next_endpoint(),
            Err(why) => return Err(why),
        }
    }
    let file = File::open(path)?;
    file.check()?;
    Ok(file)
}

async fn save(
    source: &SourceCluster,
    path: &Path,
    on_progress: &mut dyn FnMut(u64),
) -> Result<(), MigrateError> {
    let path_error = |error| MigrateError::Fatal(format!("{}: {error}", path.display()));
    let mut file = fs::File::create(path).map_err(path_error)?;
    let (mut parts, mut saved) = (source.snapshot().await?, 0);
    while let Some(part) = parts.message().await? {
        file.write_all(&part.blob).map_err(path_error)?;
        saved += part.blob.len() as u64;
        on_progress(saved);
    }
    Ok(())
}
