//! `doctor`: collects the problems that running members report (findings), or checks the data of a
//! stopped member.
//!
//! `survey` asks each member for its findings. etcd has none to give, and a member without a quorum
//! accepts no login, so `outside` checks those by their API and metrics. `compare` merges the
//! results, and `overview` sums them up.

mod bundle;
mod compare;
mod diagnosis;
mod outside;
mod overview;
mod survey;
mod switch;

use crate::{
    backup::runtime, failure::Failure, print, progress::waiting, remote::ClusterFlags,
    rescue::Directory,
};
use clap::Args;
use diagnosis::Diagnosis;
use overview::Overview;
use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};
use sternpost_datadir::inventory::Inventory;
use sternpost_inspect::doctor::{Check, disk_space};
use sternpost_raft::OpenError;
use sternpost_storage::layout::Marker;
use survey::Survey;

/// Find the problems of a cluster or a stopped member, and what to do about them
///
/// Begins with a summary of the members, the backups and the certificates.
///
/// Also works on etcd. Changes nothing. Exit codes: 0 for no findings, 1 for findings, 2 if nothing could be checked.
///
/// If backup-location is the only finding, the exit code is 0.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} doctor --endpoints 10.0.0.1:2379 --cluster
  {bin} doctor --cluster --bundle support.tar.gz
  {bin} doctor --endpoints etcd.example.org:2379 --ready-to-switch
  {bin} doctor --data-dir /var/lib/etcd -w json")]
pub struct Doctor {
    /// Also check the other members, at their advertised client URLs
    #[arg(long)]
    cluster: bool,
    /// Check whether an etcd cluster can switch to Sternpost; implies --cluster, and makes each
    /// member hash its data
    #[arg(long, conflicts_with = "data_dir")]
    ready_to_switch: bool,
    /// Write state, metrics, flags and recent logs to this .tar.gz; it contains key names, but no
    /// values, passwords or tokens
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    bundle: Option<PathBuf>,
    /// Check the data directory of a stopped member instead of a running cluster
    #[arg(long, value_name = "DIR", conflicts_with = "endpoints", value_hint = clap::ValueHint::DirPath)]
    data_dir: Option<PathBuf>,
    /// Raft log directory, if the stopped member uses --wal-dir
    #[arg(long, value_name = "DIR", requires = "data_dir", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: ClusterFlags,
}

impl Doctor {
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let diagnosis = match &self.data_dir {
            Some(dir) => self.stopped(dir),
            None => runtime().and_then(|it| it.block_on(waiting("checking", self.running()))),
        };
        let mut diagnosis = diagnosis.map_err(Failure::work)?;
        diagnosis
            .findings
            .sort_by_key(|it| (it.severity.clone(), it.check.clone(), it.subject.clone()));
        let text = if form == "json" {
            diagnosis.json()
        } else {
            diagnosis.text()
        };
        if let Some(file) = &self.bundle
            && let Err(error) = bundle::write(&diagnosis, file)
        {
            // A full disk must not hide the findings. If stdout fails too, the first error counts.
            let _ = io::stdout().write_all(text.as_bytes());
            return Err(Failure::Work(format!(
                "--bundle {}: {error}",
                file.display()
            )));
        }
        if diagnosis.checked.is_empty() {
            let errors = diagnosis
                .not_checked
                .iter()
                .map(|(url, why)| format!("{url}: {why}"));
            return Err(Failure::Work(errors.collect::<Vec<_>>().join("; ")));
        }
        // A local backup directory may be intended, and must not fail the scripts of such a site.
        if diagnosis
            .findings
            .iter()
            .all(|it| it.check == "backup-location")
        {
            Ok(text)
        } else {
            Err(Failure::Findings(text))
        }
    }

    async fn running(&self) -> anyhow::Result<Diagnosis> {
        let cluster = self.connection.open()?;
        let mut survey = Survey::new(&cluster);
        survey.ask_endpoints().await;
        if self.cluster || self.ready_to_switch {
            survey.ask_other_members().await
        } else {
            survey.skip_other_members()
        }
        let mut diagnosis = survey.finish();
        compare::merge(&mut diagnosis);
        if !diagnosis.members.is_empty() && compare::is_one_cluster(&diagnosis.members) {
            let overview = Overview::collect(&cluster, &diagnosis.members).await;
            diagnosis.findings.extend(overview.backups.finding());
            diagnosis.overview = Some(overview);
        }
        if self.ready_to_switch && !diagnosis.members.is_empty() {
            switch::check(&cluster, &mut diagnosis).await;
        }
        Ok(diagnosis)
    }

    fn stopped(&self, dir: &Path) -> anyhow::Result<Diagnosis> {
        let found = Inventory::find(dir, self.wal_dir.as_deref())?;
        found.check_ours(dir)?;
        let (stopped, _) = Directory::read(dir, found, None)?;
        let name = dir.display().to_string();
        let mut findings = Vec::from_iter(
            disk_space(&name, dir).or_else(|| disk_space(&name, &stopped.inventory.wal)),
        );
        for (error, cause) in stopped.faults().iter().zip(&stopped.damage) {
            if let OpenError::LogNotFound(_) = error {
                anyhow::bail!("{cause}");
            }
            findings.push(Check::DamagedDirectory.at(&name, cause));
        }
        if stopped.inventory.is_marked(Marker::OlderCopy) {
            findings.push(Check::OlderCopy.at(
                &name,
                "The data is an older copy: it lacks writes that the member had acknowledged.",
            ));
        }
        Ok(Diagnosis {
            checked: vec![name],
            findings,
            ..Diagnosis::default()
        })
    }
}
