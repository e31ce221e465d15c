//! `doctor`: collects the problems that running members report (findings), or checks the data of a
//! stopped member.

use crate::{
    backup::runtime, check, failure::Failure, print, progress::waiting, source::ClusterFlags,
};
use clap::Args;
use flate2::{Compression, write::GzEncoder};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs::File,
    io,
    mem::take,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};
use sternpost_datadir::{
    bootstrap::StoppedMember,
    migrate::{Inspector, SourceOptions},
};
use sternpost_inspect::doctor::{CLUSTER, critical, disk_space, warning};
use sternpost_proto::sternpostpb::{Finding, ReportRequest, ReportResponse};

/// Checks a cluster, or the data of a stopped member, and says what to do about each problem
///
/// Changes nothing. Exit codes: 0 for no findings, 1 for findings, 2 if nothing could be checked.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} doctor --endpoints 10.0.0.1:2379 --cluster
  {bin} doctor --cluster --bundle support.tar.gz
  {bin} doctor --data-dir /var/lib/etcd -w json")]
pub struct Doctor {
    /// Also check the other members, at their advertised client URLs
    #[arg(long)]
    cluster: bool,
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

#[derive(Default)]
struct Diagnosis {
    /// The endpoints or the directory that were checked.
    checked: Vec<String>,
    reports: Vec<ReportResponse>,
    findings: Vec<Finding>,
}

impl Doctor {
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let diagnosis = match &self.data_dir {
            Some(dir) => self.stopped(dir),
            None => runtime().and_then(|it| it.block_on(waiting("checking", self.running()))),
        };
        let mut diagnosis = diagnosis.map_err(Failure::Work)?;
        diagnosis
            .findings
            .sort_by_key(|it| (it.severity.clone(), it.check.clone(), it.subject.clone()));
        let text = if form == "json" {
            diagnosis.json()
        } else {
            diagnosis.text()
        };
        if let Some(file) = &self.bundle {
            let failed = |error| Failure::Work(format!("--bundle {}: {error}", file.display()));
            diagnosis.write_bundle(file).map_err(failed)?;
        }
        match diagnosis.findings.is_empty() {
            true => Ok(text),
            false => Err(Failure::Findings(text)),
        }
    }

    async fn running(&self) -> Result<Diagnosis, String> {
        let options = self.connection.options()?;
        let mut diagnosis = Diagnosis::default();
        self.ask(&options, &options.urls, &mut diagnosis).await;
        let Some(first) = diagnosis.reports.first().cloned() else {
            let errors = diagnosis
                .findings
                .iter()
                .map(|it| format!("{}: {}", it.subject, it.problem));
            return Err(errors.collect::<Vec<_>>().join("; "));
        };
        let others = first.members.iter().filter(|it| {
            diagnosis
                .reports
                .iter()
                .all(|report| report.member_id != it.id)
        });
        let others = others.filter_map(|it| it.client_urls.first().cloned());
        let others: Vec<String> = others.filter(|url| !options.urls.contains(url)).collect();
        if self.cluster {
            self.ask(&options, &others, &mut diagnosis).await;
        } else if !others.is_empty() {
            eprintln!(
                "Add --cluster to check the disks, certificates and clients of the other members, too."
            );
        }
        let Diagnosis {
            reports, findings, ..
        } = &mut diagnosis;
        if reports.iter().any(|it| it.cluster_id != first.cluster_id) {
            findings.push(critical("different-clusters", CLUSTER, "The endpoints belong to different clusters, so clients that use all of them see different data.", "Correct the endpoints, or stop the member that bootstrapped a second cluster."));
        } else if reports.iter().any(|it| it.quota_bytes != first.quota_bytes) {
            findings.push(warning(
                "different-quotas",
                CLUSTER,
                "The members have different quotas, and all writes stop when the smallest one is reached.",
                "Set the same --quota-backend-bytes on all members.",
            ));
        }
        Ok(diagnosis)
    }

    async fn ask(&self, options: &SourceOptions, urls: &[String], diagnosis: &mut Diagnosis) {
        let ask = async |url: &String, recount| {
            let request = ReportRequest {
                diagnose: true,
                recount,
                details: self.bundle.is_some(),
            };
            Inspector::new(options, vec![url.clone()])?
                .report(request)
                .await
        };
        // All members store the same keys, so it is enough to have one member count them: the first
        // that answers.
        let mut urls = urls.iter();
        while diagnosis.reports.is_empty()
            && let Some(url) = urls.next()
        {
            diagnosis.add(url, ask(url, true).await);
        }
        for (url, report) in urls
            .clone()
            .zip(join_all(urls.map(|url| ask(url, false))).await)
        {
            diagnosis.add(url, report);
        }
    }

    fn stopped(&self, dir: &Path) -> Result<Diagnosis, String> {
        let stopped = StoppedMember::open(dir, self.wal_dir.as_deref())?;
        let name = dir.display().to_string();
        let mut findings =
            Vec::from_iter(disk_space(&name, dir).or_else(|| disk_space(&name, &stopped.wal)));
        match check::read_all(&stopped) {
            Err(error) if error.contains("--wal-dir") => return Err(error),
            Err(error) => findings.push(critical("damaged-data", &name, &error, check::ADVICE)),
            Ok(_) => {}
        }
        if sternpost_raft::is_older_copy(&dir.join("member")) {
            findings.push(critical(
                "older-copy",
                &name,
                "The data is a stale copy: it lacks writes that the member had acknowledged.",
                check::ADVICE,
            ));
        }
        Ok(Diagnosis {
            checked: vec![name],
            reports: Vec::new(),
            findings,
        })
    }
}

impl Diagnosis {
    /// Adds a member's report, skipping findings that another member has already reported.
    fn add(&mut self, url: &str, report: Result<ReportResponse, String>) {
        let mut report = match report {
            Ok(report) => report,
            Err(error) => return self.findings.push(critical(
                "endpoint-unreachable",
                url,
                &error,
                "Check that the member is running and reachable, and that the TLS certificates are valid.",
            )),
        };
        let key = |it: &Finding| (it.check.clone(), it.subject.clone());
        let known: BTreeSet<_> = self.findings.iter().map(key).collect();
        self.findings.extend(
            take(&mut report.findings)
                .into_iter()
                .filter(|it| !known.contains(&key(it))),
        );
        self.checked.push(url.to_owned());
        self.reports.push(report);
    }

    fn text(&self) -> String {
        let findings = self.findings.iter().map(|it| {
            format!(
                "{}: {} ({})\n  {}\n  {}\n\n",
                it.severity, it.check, it.subject, it.problem, it.advice
            )
        });
        let result = match self.findings.len() {
            0 => "no findings".to_owned(),
            1 => "1 finding".to_owned(),
            count => format!("{count} findings"),
        };
        format!(
            "{}Checked {}: {result}.\n",
            findings.collect::<String>(),
            self.checked.join(", ")
        )
    }

    fn json(&self) -> String {
        let findings = self.findings.iter().map(|it| json!({
            "check": it.check, "severity": it.severity, "subject": it.subject, "problem": it.problem, "advice": it.advice,
        }));
        format!(
            "{}\n",
            json!({"checked": self.checked, "findings": Value::from_iter(findings)})
        )
    }

    fn write_bundle(&self, path: &Path) -> io::Result<()> {
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?;
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        let mut add = |name: String, content: String| {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(sternpost_inspect::unix_millis() / 1000);
            archive.append_data(
                &mut header,
                format!("sternpost-bundle/{name}"),
                content.as_bytes(),
            )
        };
        add("findings.json".to_owned(), self.json())?;
        for mut report in self.reports.iter().cloned() {
            let id = report.member_id;
            add(format!("{id:x}/metrics.txt"), take(&mut report.metrics))?;
            add(
                format!("{id:x}/configuration.txt"),
                take(&mut report.configuration),
            )?;
            add(format!("{id:x}/log.txt"), take(&mut report.log))?;
            add(format!("{id:x}/state.txt"), format!("{report:#?}\n"))?;
        }
        archive.into_inner()?.finish().map(drop)
    }
}
