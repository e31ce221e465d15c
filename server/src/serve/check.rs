//! `--check-config`: runs all startup checks that need no listener and change no file, and tries the
//! backup location.

use super::report;
use crate::{
    api::RootPassword,
    backup::{BackupPlan, list_catalog},
    recovery::InitialData,
};
use anyhow::{anyhow, bail};
use rustix::fs::{Access, access};
use std::{path::Path, time::UNIX_EPOCH};
use sternpost_auth::Tokens;
use sternpost_backup::{Location, Repository};
use sternpost_config::{Config, ConfigMessage, join_urls};
use sternpost_datadir::{
    bootstrap,
    start::{Decision, Survey, decide},
};
use sternpost_process::{logging, scratch::Scratch};
use sternpost_tls::Tls;

/// The cluster whose folder is listed. A member lists only its own cluster's folder, but that ID may
/// not exist yet.
const ANY_CLUSTER: &str = "0000000000000000";

/// Checks flags, certificates, keys and the backup location. Returns a summary of what the server
/// would do, or the first error.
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
    if let Some(plan) = BackupPlan::new(&config)? {
        if let Some(mistake) = plan.location.mistake(&config.data_dir) {
            eprintln!("warning: --sternpost-backup-url {mistake}");
        }
        try_location(plan.location).map_err(|error| anyhow!("--sternpost-backup-url: {error}"))?;
    }
    // Use a temporary data directory, because `--auto-tls` creates certificates in it.
    let scratch = Scratch::new()?;
    config.data_dir = scratch.path().to_owned();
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

/// Lists the location as a member does, and writes nothing to it.
fn try_location(location: Location) -> anyhow::Result<()> {
    if let Location::Directory(directory) = &location {
        check_is_writable(&std::path::absolute(directory)?)?;
    }
    if !location.may_exist() {
        return Ok(());
    }
    let listing = list_catalog(location, async |repository: &Repository| {
        repository.list(Some(ANY_CLUSTER)).await.map(drop)
    });
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(listing)
}

/// A member creates a missing directory, so then its closest ancestor counts.
fn check_is_writable(directory: &Path) -> anyhow::Result<()> {
    let mut ancestors = directory.ancestors();
    let existing = ancestors.find(|it| it.exists()).unwrap_or(directory);
    let name = existing.display();
    if !existing.is_dir() {
        bail!("{name} is not a directory: correct the path");
    }
    access(existing, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| {
        anyhow!("can't write to {name}: {error}; make it writable for the member's account, and run the check as that account")
    })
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_backup_location_is_tried_without_a_change() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        let attempt = |name: &str| {
            let path = dir.path().join(name);
            try_location(Location::Directory(path.display().to_string()))
        };
        attempt("").unwrap();
        attempt("new/backups").unwrap();
        let refused = attempt("file/backups").unwrap_err().to_string();
        assert!(refused.contains("not a directory"), "{refused}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
