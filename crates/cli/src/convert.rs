//! `snapshot convert`: copies a snapshot for an older etcd.

use super::failure::Failure;
use clap::Args;
use std::{fs, os::unix::fs::OpenOptionsExt as _, path::PathBuf};
use sternpost_config::version::major_minor_lenient;
use sternpost_datadir::snapshot::{self, File};

/// Copy a snapshot so that an older etcd can restore it
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} snapshot convert backup.db --target-version 3.5 --output backup-3.5.db")]
pub struct Convert {
    /// Snapshot file; may be compressed with gzip, zstd or zip
    #[arg(value_hint = clap::ValueHint::FilePath)]
    file: PathBuf,
    /// Version of the etcd that will run on the copy: 3.5, 3.6 or 3.7
    #[arg(long, value_name = "VERSION", value_parser = supported)]
    target_version: (u64, u64),
    /// File to create
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    output: PathBuf,
}

fn supported(text: &str) -> Result<(u64, u64), &'static str> {
    let version = major_minor_lenient(text).filter(|it| matches!(it, (3, 5..=7)));
    version.ok_or("it must be 3.5, 3.6 or 3.7")
}

impl Convert {
    /// Writes the copy. An incomplete one lacks its SHA-256, so no restore accepts it.
    pub fn run(&self) -> Result<String, Failure> {
        let file = File::open(&self.file).map_err(Failure::work)?;
        file.check().map_err(Failure::work)?;
        let failed =
            |why: anyhow::Error| Failure::Work(format!("{}: {why}", self.output.display()));
        let mut options = fs::File::options();
        let created = options.write(true).create_new(true).mode(0o600);
        let created = created.open(&self.output);
        let mut output = created.map_err(|error| failed(error.into()))?;
        snapshot::convert(&file, self.target_version, &mut output).map_err(failed)?;
        output.sync_all().map_err(|error| failed(error.into()))?;
        Ok(String::new())
    }
}
