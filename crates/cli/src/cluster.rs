//! `cluster recover`: recovers a `--sternpost-join` cluster that has lost its quorum.

use crate::{backup::runtime, source::given};
use anyhow::{Context as _, anyhow, bail};
use clap::{Args, Subcommand, ValueEnum};
use std::{env, io, path::PathBuf};
use sternpost_autojoin::{Preference, Recovery, RecoveryOptions};
use sternpost_backup::format_time;
use sternpost_config::Url;
use sternpost_tls::{ClientFiles, TlsDialer};

/// Repair a cluster whose members run with --sternpost-join
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  {bin} cluster recover --join http://etcd.example.org:2380")]
pub struct Cluster {
    #[command(subcommand)]
    pub command: Option<ClusterCommand>,
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    Recover(Recover),
}

/// Restart a cluster without a quorum on the newest data of members and backups
///
/// Shows the state of each member and of the backups. Then shows its plan, and asks for
/// confirmation. The flags default to the server's environment variables ETCD_STERNPOST_JOIN and
/// ETCD_PEER_*, so no flags are needed inside a member's container.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} cluster recover --join http://etcd.example.org:2380
  kubectl exec -it my-etcd-0 -- {bin} cluster recover")]
pub struct Recover {
    /// Value of --sternpost-join on the members
    #[arg(long, value_name = "URLS")]
    join: Option<String>,
    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Continue without unreachable members, and give up the writes that only their disks have; if
    /// they are still running, this causes a split brain
    #[arg(long)]
    missing_are_lost: bool,
    /// Source of the data
    #[arg(long, value_enum, default_value = "newest", value_name = "SOURCE")]
    from: Source,
    /// Neither raise the revision nor compact the history. You must then restart all clients that
    /// watch or cache keys
    #[arg(long)]
    keep_revision: bool,
    /// CA bundle for the members' peer certificates
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    cacert: Option<PathBuf>,
    /// Peer certificate to present to the members
    #[arg(long, value_name = "FILE", requires = "key", value_hint = clap::ValueHint::FilePath)]
    cert: Option<PathBuf>,
    /// Private key for --cert
    #[arg(long, value_name = "FILE", requires = "cert", value_hint = clap::ValueHint::FilePath)]
    key: Option<PathBuf>,
    /// Don't verify the members' certificates, as with --peer-auto-tls
    #[arg(long)]
    insecure_skip_tls_verify: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Source {
    /// The member or the backups, whichever has all writes of the other
    Newest,
    /// The member with the newest log
    Member,
    /// The newest state in the members' backup location
    Backups,
}

impl Recover {
    fn options(&self) -> RecoveryOptions {
        RecoveryOptions {
            missing_are_lost: self.missing_are_lost,
            keeps_revision: self.keep_revision,
            source: match self.from {
                Source::Newest => Preference::Newest,
                Source::Member => Preference::Member,
                Source::Backups => Preference::Backups,
            },
        }
    }

    pub fn run(&self) -> anyhow::Result<String> {
        let join = given(&self.join, "ETCD_STERNPOST_JOIN");
        let join = join.context(
            "--join is required: set it to the value of --sternpost-join on the members",
        )?;
        let urls: Result<Vec<Url>, _> = join.split(',').map(str::trim).map(Url::parse).collect();
        let urls = urls.map_err(|error| anyhow!("--join: {error}"))?;
        let pair =
            given(&self.cert, "ETCD_PEER_CERT_FILE").zip(given(&self.key, "ETCD_PEER_KEY_FILE"));
        let default_ca = given::<PathBuf>(&None, "ETCD_STERNPOST_PEER_DEFAULT_CA_FILE");
        let tls = TlsDialer::of_client(ClientFiles {
            authorities: given(&self.cacert, "ETCD_PEER_TRUSTED_CA_FILE")
                .or(default_ca.filter(|it| it.is_file())),
            client_cert: pair.map(Into::into),
            skip_verify: self.insecure_skip_tls_verify
                || env::var("ETCD_PEER_AUTO_TLS").is_ok_and(|it| it == "true"),
        })?;
        runtime()?.block_on(async {
            let recovery = Recovery::survey(urls, tls, self.options()).await;
            eprintln!("{}", recovery.findings(format_time));
            eprintln!("{}", recovery.plan()?);
            // Prompt on another thread, so that the connections stay alive while we wait.
            if !self.yes && !tokio::task::spawn_blocking(confirm).await.unwrap_or(false) {
                bail!("nothing was changed: answer yes, or add --yes");
            }
            eprintln!("recovering the cluster");
            let revision = recovery.run().await?;
            Ok(format!("The cluster accepts writes again, at revision {revision}. The other members are joining.\n"))
        })
    }
}

fn confirm() -> bool {
    eprint!("Recover the cluster? Type yes: ");
    let answer = io::stdin().lines().next().and_then(Result::ok);
    answer.is_some_and(|answer| answer.trim().eq_ignore_ascii_case("yes"))
}
