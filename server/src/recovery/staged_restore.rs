//! Runs `snapshot restore` as a child process into a staging directory, so that the server keeps
//! answering meanwhile, and installs the result as the data of a sole member.

use anyhow::anyhow;
use std::{
    fs::{self, File},
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};
use sternpost_config::{Config, join_urls};
use sternpost_storage::layout;

/// The child's messages.
const OUTPUT: &str = "output";

/// A restore. Dropping it ends the child, and deletes what has not been moved away.
pub struct StagedRestore {
    pub staging: PathBuf,
    child: Child,
}

impl StagedRestore {
    /// Starts to restore `url`. `options` are flags of `snapshot restore` without their dashes. The
    /// revision is raised unless they decide about it.
    pub fn start(config: &Config, url: &str, options: &[String]) -> anyhow::Result<Self> {
        let failed = |error: io::Error| anyhow!("can't start the restore: {error}");
        let staging = layout::staged_restore(&config.data_dir);
        discard(&staging);
        fs::create_dir(&staging).map_err(failed)?;
        let s3 = [
            ("AWS_ENDPOINT_URL_S3", &config.sternpost_backup_s3_endpoint),
            ("AWS_REGION", &config.sternpost_backup_s3_region),
        ];
        let deciding = ["raise-revision", "bump-revision", "keep-revision"];
        let sets_revision = |it: &String| deciding.iter().any(|flag| it.starts_with(flag));
        let raise = (!options.iter().any(sets_revision)).then_some("--raise-revision");
        let child = Command::new("/proc/self/exe")
            .arg0("sternpost")
            .args(["snapshot", "restore", url, "--data-dir"])
            .arg(layout::staged_data(&staging))
            .args(
                member_options(config)
                    .iter()
                    .chain(options)
                    .map(|it| format!("--{it}")),
            )
            .args(raise)
            .envs(s3.into_iter().filter(|(_, value)| !value.is_empty()))
            .stdin(Stdio::null())
            .stderr(File::create(staging.join(OUTPUT)).map_err(failed)?)
            .spawn();
        Ok(Self {
            child: child.map_err(failed)?,
            staging,
        })
    }

    /// Whether the restore has finished. Fails if it has failed.
    pub fn is_done(&mut self) -> anyhow::Result<bool> {
        match self.child.try_wait()? {
            Some(status) if !status.success() => Err(anyhow!(
                "the restore failed ({status}): {}",
                output(&self.staging)
            )),
            status => Ok(status.is_some()),
        }
    }

    /// The child's last message.
    pub fn progress(&self) -> String {
        let output = output(&self.staging);
        output.lines().next_back().unwrap_or_default().to_owned()
    }
}

impl Drop for StagedRestore {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
        discard(&self.staging);
    }
}

/// Deletes what a restore has left. A failure costs only space.
pub fn discard(staging: &Path) {
    let _ = fs::remove_dir_all(staging);
}

/// Moves the data of a finished restore into the vacant data directory.
pub fn install(config: &Config, staging: &Path) -> anyhow::Result<()> {
    let failed = |error: io::Error| anyhow!("can't install the restored data: {error}");
    let member = layout::member(&config.data_dir);
    if member.exists() {
        fs::rename(&member, staging.join("vacant")).map_err(failed)?;
    }
    layout::rename(&layout::staged_member(staging), &member).map_err(failed)?;
    tracing::warn!(
        output = output(staging),
        "membership: restored the cluster from a backup"
    );
    Ok(())
}

fn member_options(config: &Config) -> [String; 4] {
    let peer_urls = &config.initial_advertise_peer_urls;
    let members = peer_urls.iter().map(|url| format!("{}={url}", config.name));
    [
        format!("name={}", config.name),
        format!("initial-cluster={}", members.collect::<Vec<_>>().join(",")),
        format!("initial-advertise-peer-urls={}", join_urls(peer_urls)),
        // The IDs derive from the token, and must differ from those of any earlier restore.
        format!("initial-cluster-token={:x}", rand::random::<u64>()),
    ]
}

fn output(staging: &Path) -> String {
    fs::read_to_string(staging.join(OUTPUT)).unwrap_or_default()
}
