//! Decides how a member starts.
//!
//! [`Starter::decide`] finishes all waiting, restoring and revision raising. Its result no longer
//! changes, so `serve` only opens the node, wires the services and runs them.

use super::{
    join::{AutoJoin, Joined},
    node::Peers,
    report,
    signals::Signals,
    sockets::Sockets,
};
use crate::{
    member::NodeObserver,
    recovery::{InitialData, raise_revision, staged_restore},
};
use std::{
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
};
use sternpost_config::Config;
use sternpost_datadir::bootstrap::{self, DataDir, VacantDir};
use sternpost_metrics::Metrics;
use sternpost_raft::Bootstrap;
use sternpost_storage::layout;
use sternpost_tls::Tls;
use tokio::signal::unix::SignalKind;

/// How a member starts.
pub enum Start {
    /// On the data in its directory.
    Existing,
    /// Without data, to found or to join a cluster.
    New(Bootstrap),
    /// As the only member, on the data that a recovery has just produced.
    Recovered,
}

impl Start {
    /// The identity and the initial members, which matter only without data.
    pub fn bootstrap(&self, config: &Config) -> Bootstrap {
        match self {
            Self::New(bootstrap) => bootstrap.clone(),
            Self::Existing | Self::Recovered => bootstrap::restart(config),
        }
    }
}

/// A member whose node can be opened.
pub struct Decided {
    pub start: Start,
    /// The settings, with the members that discovery has found, and without a finished recovery.
    pub config: Config,
    pub dir: DataDir,
    pub sockets: Sockets,
    /// The handlers of a process that had to wait. New ones would miss a signal that arrives while
    /// the node opens.
    pub signals: Option<Signals>,
}

/// The parts of the process that a start uses.
pub struct Starter<'a> {
    pub tls: &'a Tls,
    pub metrics: &'a Metrics,
    pub peers: &'a Peers,
    pub observer: &'a Arc<NodeObserver>,
    pub join: Option<&'a AutoJoin>,
}

/// The result of preparing the data directory for `--sternpost-join`.
enum Prepared {
    /// The directory alone says how the member starts.
    AsFound,
    /// The restore of a `cluster recover` was installed.
    Restored,
    /// The process is a new member.
    Joined(Joined),
}

impl Starter<'_> {
    /// Blocks until the member can start, or a signal ends the wait.
    pub fn decide(&self, mut config: Config) -> anyhow::Result<ControlFlow<SignalKind, Decided>> {
        let data = InitialData::new(&config)?;
        let (mut sockets, mut signals) = (Some(Sockets::bind(&config, self.tls)?), None);
        let prepared = match self.prepare(&config, data, &mut sockets, &mut signals)? {
            Continue(prepared) => prepared,
            Break(signal) => return Ok(Break(signal)),
        };
        let sockets = sockets.map_or_else(|| Sockets::bind(&config, self.tls), Ok)?;
        let dir = DataDir::open(&config)?;
        bootstrap::discover(&mut config, &dir)?;
        report::starting(&config, &dir);
        let is_raised = raise_revision::if_requested(&config, &dir, |config| {
            let (bootstrap, observer) = (bootstrap::restart(config), self.observer.clone());
            let opened = (self.peers).open(bootstrap, (config, &dir), self.metrics, observer);
            Ok(opened?.0)
        })?;
        // The member is the only one now, and has begun its timeline.
        config.force_new_cluster &= !is_raised;
        let start = match prepared {
            _ if is_raised => Start::Recovered,
            Prepared::Restored => Start::Recovered,
            Prepared::Joined(Joined::Native(bootstrap)) => Start::New(bootstrap),
            Prepared::Joined(Joined::Mixed(identity)) => {
                bootstrap::prepare_mixed(&dir, identity)?;
                Start::New(Bootstrap::Join { identity })
            }
            Prepared::AsFound if dir.initialized => Start::Existing,
            Prepared::AsFound => Start::New(self.peers.identify(&config, &dir)?),
        };
        Ok(Continue(Decided {
            start,
            config,
            dir,
            sockets,
            signals,
        }))
    }

    /// With `--sternpost-join` and no usable data, installs a restore or waits for the cluster. A
    /// wait uses up the `sockets`, because it must refuse clients, and installs the `signals`.
    fn prepare(
        &self,
        config: &Config,
        mut data: InitialData<'_>,
        sockets: &mut Option<Sockets>,
        signals: &mut Option<Signals>,
    ) -> anyhow::Result<ControlFlow<SignalKind, Prepared>> {
        let Some(join) = self.join else {
            return Ok(Continue(Prepared::AsFound));
        };
        let recovered = layout::recovered(&config.data_dir);
        let prepared = match VacantDir::open(config)? {
            Some(dir) if staged_restore::has_data(&recovered) => {
                dir.clear(config)?;
                staged_restore::install(config, &recovered)?;
                Prepared::Restored
            }
            Some(dir) => {
                let sockets = sockets.take().expect("only this wait takes the sockets");
                let process = (self.tls, self.metrics, signals);
                let joined = match join.wait(config, (&dir, &mut data), sockets, process)? {
                    Continue(joined) => joined,
                    Break(signal) => return Ok(Break(signal)),
                };
                dir.clear(config)?;
                let founds = matches!(joined, Joined::Native(Bootstrap::New { .. }));
                match founds && data.install()? {
                    true => Prepared::AsFound,
                    false => Prepared::Joined(joined),
                }
            }
            None => {
                if !config.sternpost_restore_url.is_empty() {
                    tracing::warn!(
                        "membership: this member has data, so --sternpost-restore-url is ignored; to restore, empty the volumes of all members"
                    );
                }
                Prepared::AsFound
            }
        };
        staged_restore::discard(&recovered);
        drop(data);
        staged_restore::discard(&layout::staged_restore(&config.data_dir));
        Ok(Continue(prepared))
    }
}
