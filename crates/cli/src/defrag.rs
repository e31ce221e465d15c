//! `defrag --data-dir DIR`: returns the space of deleted data to the file system.

use super::{database, failure::Failure, log, owner, print};
use anyhow::anyhow;
use clap::Args;
use std::{ffi::OsString, path::Path, time::Instant};
use sternpost_datadir::bootstrap::StoppedMember;
use sternpost_process::descriptors;
use sternpost_storage::{StorageOptions, offline};

/// Reclaim the space of a stopped member's deleted and compacted data
///
/// Rewrites the member's files. It is safe to interrupt, and also works on an etcd data directory.
/// For a running member, use `etcdctl defrag`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  {bin} defrag --data-dir /var/lib/etcd")]
pub struct Defrag {
    /// Data directory of the stopped member
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: String,
    /// Additional arguments, which are ignored as in etcdutl.
    #[arg(hide = true)]
    _words: Vec<OsString>,
}

impl Defrag {
    /// Rewrites the files. As in etcdutl, nothing is printed on stdout.
    pub fn run(&self) -> Result<String, Failure> {
        log::start()?;
        let dir = &self.data_dir;
        defragment(Path::new(dir)).map_err(|why| {
            Failure::Work(format!("Failed to defragment etcd data[{dir}] ({why})"))
        })?;
        Ok(String::new())
    }
}

fn defragment(dir: &Path) -> anyhow::Result<()> {
    let start = Instant::now();
    let etcd = database::of_etcd(dir)?;
    let (path, (before, after)) = match etcd {
        Some(path) => {
            let sizes = database::defragment(&path)?;
            (path, sizes)
        }
        None => {
            let stopped = StoppedMember::open(dir)?;
            let options = StorageOptions {
                open_files_max: descriptors::tables_max(),
                ..StorageOptions::at(&stopped.store)
            };
            let sizes = offline::defragment(&options)?;
            owner::restore_owner(&stopped.store)
                .map_err(|error| anyhow!("{}: {error}", stopped.store.display()))?;
            (stopped.store.clone(), sizes)
        }
    };
    tracing::info!(
        path = %path.display(),
        "current-db-size-bytes-diff" = after.cast_signed() - before.cast_signed(),
        "current-db-size-bytes" = after,
        "current-db-size" = print::length(after),
        took = ?start.elapsed(),
        "finished defragmenting directory"
    );
    eprintln!(
        "defragmented {}: {} before, {} now",
        path.display(),
        print::length(before),
        print::length(after)
    );
    Ok(())
}
