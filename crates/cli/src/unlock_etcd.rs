//! `unlock-etcd --data-dir DIR`: lets etcd start again on the files that Sternpost took over.

use super::failure::Failure;
use clap::Args;
use std::path::PathBuf;
use sternpost_datadir::bootstrap::unlock_etcd;

/// Let etcd start on its old files again
///
/// Those files lack the writes that Sternpost has accepted. Stop Sternpost on all members first, and
/// run this command on each. To return to etcd with all writes, restore a snapshot instead. You also
/// need a snapshot if you switched to Sternpost one member at a time.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  {bin} unlock-etcd --data-dir /var/lib/etcd")]
pub struct UnlockEtcd {
    /// Data directory of the stopped member
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: PathBuf,
    /// Directory of the raft log, if the member runs with --wal-dir
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
}

impl UnlockEtcd {
    /// Lifts the lock. Sternpost's own files stay as they are.
    pub fn run(&self) -> Result<String, Failure> {
        let dir = self.data_dir.display();
        let was_locked = unlock_etcd(&self.data_dir, self.wal_dir.as_deref());
        Ok(if was_locked.map_err(Failure::work)? {
            format!("etcd can start on {dir} again, without the writes since the takeover.\n")
        } else {
            format!("etcd is not locked out of {dir}.\n")
        })
    }
}
