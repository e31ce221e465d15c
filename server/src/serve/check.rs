//! `--check-config`: runs all startup checks that need no socket and change no file.

use super::report;
use crate::{api::RootPassword, backup::BackupPlan, recovery::InitialData};
use anyhow::anyhow;
use std::{fs, os::unix::fs::DirBuilderExt as _, path::PathBuf, time::UNIX_EPOCH};
use sternpost_auth::Tokens;
use sternpost_config::{Config, ConfigMessage, join_urls};
use sternpost_datadir::{
    bootstrap,
    start::{Decision, Survey, decide},
};
use sternpost_process::logging;
use sternpost_tls::Tls;

/// Checks flags, certificates and keys. Returns a summary of what the server would do, or the first
/// error.
pub fn run(mut config: Config) -> anyhow::Result<String> {
    bootstrap::check(&config)?;
    let found = format!(
        "The configuration is valid: {} would serve clients on {} and members on {}, with its data in {}.\n",
        config.name,
        join_urls(&config.listen_client_urls),
        join_urls(&config.listen_peer_urls),
        config.data_dir.display()
    );
    let first_step = first_step(&config)?;
    let backups = BackupPlan::new(&config)?;
    if let Some(mistake) = backups.and_then(|it| it.location.mistake(&config.data_dir)) {
        eprintln!("warning: --sternpost-backup-url {mistake}");
    }
    // Use a temporary data directory, because `--auto-tls` creates certificates in it.
    let scratch = Scratch::new()?;
    config.data_dir.clone_from(&scratch.0);
    warn_if_expired(&Tls::open(&config)?);
    Tokens::load(&config)?;
    InitialData::new(&config)?;
    RootPassword::read(&config)?;
    Ok(found + &first_step)
}

/// The check may run as a user who can't read the data.
fn first_step(config: &Config) -> anyhow::Result<String> {
    match Survey::default().look(config).map(|facts| decide(&facts)) {
        Ok(Decision::Refuse(why)) => Err(why.error(config)),
        Ok(step) => Ok(format!("At its start, the member {}.\n", step.text())),
        Err(error) => Ok(format!("The data directory was not checked: {error}.\n")),
    }
}

/// Prints why the flags are refused, and returns the exit code.
pub fn refuse(notices: &[ConfigMessage], why: &ConfigMessage) -> i32 {
    logging::start_plain();
    report::notices(notices);
    match &why.field {
        Some(("error", error)) => report::fatal(error),
        _ => report::refusal(why),
    }
    1
}

/// Only a warning, because the server starts with such certificates, as etcd does.
fn warn_if_expired(tls: &Tls) {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let sides = tls.expiries.iter().rev().zip(["peer", "client"]);
    for (gauges, side) in sides {
        for (end, what) in gauges.times().into_iter().zip(["certificate", "CA"]) {
            if end.is_some_and(|end| end < now.cast_signed()) {
                eprintln!("warning: the {what} for {side} TLS has expired: renew it");
            }
        }
    }
}

/// A temporary directory, removed on drop.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> anyhow::Result<Self> {
        let name = format!("sternpost-check-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        let made = fs::DirBuilder::new().mode(0o700).create(&path);
        made.map_err(|error| anyhow!("{}: {error}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A failure only leaves a few small files in the system's temporary directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}
