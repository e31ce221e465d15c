//! Takes the steps of a start, which `sternpost_datadir::start` decides on.
//!
//! [`Starter::run`] finishes all waiting, restoring and revision raising. Its result no longer
//! changes, so `serve` only opens the node, wires the services and runs them.

use super::{
    join::{AutoJoin, Joined},
    node::Peers,
    report,
    signals::Signals,
    sockets::Sockets,
};
use crate::{
    member::{NodeObserver, restart},
    recovery::{InitialData, raise_revision, staged_restore},
};
use std::{
    io,
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
    thread,
    time::Duration,
};
use sternpost_config::Config;
use sternpost_datadir::{
    bootstrap::{self, DataDir},
    start::{Decision, Facts, Survey, decide},
    takeover::TakeoverError,
};
use sternpost_metrics::Metrics;
use sternpost_raft::Bootstrap;
use sternpost_storage::layout::{self, Marker};
use sternpost_tls::Tls;
use tokio::signal::unix::SignalKind;

/// The pause before an empty member looks at the backups and the other members again.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(5);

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

/// A start between two steps.
struct Starting {
    config: Config,
    dir: DataDir,
    survey: Survey,
    /// `None` after a wait, which must refuse clients.
    sockets: Option<Sockets>,
    signals: Option<Signals>,
    /// Whether the settings have `--force-new-cluster`, which a restart by the process itself hides.
    may_have_force: bool,
    is_recovered: bool,
    /// This start has restored `--sternpost-restore-url`.
    is_restored: bool,
}

/// What follows a step.
enum Next {
    Look,
    Open(Start),
    Exit(SignalKind),
}

impl Starter<'_> {
    /// Blocks until the member can start, or a signal ends the wait.
    pub fn run(&self, config: Config) -> anyhow::Result<ControlFlow<SignalKind, Decided>> {
        InitialData::new(&config)?;
        let mut state = Starting {
            sockets: Some(Sockets::bind(&config, self.tls)?),
            dir: DataDir::lock(&config)?,
            survey: Survey::default(),
            signals: None,
            may_have_force: config.force_new_cluster || restart::is_resumed(),
            is_recovered: false,
            is_restored: false,
            config,
        };
        // `cluster recover` has asked the members itself.
        state.survey.others_run = restart::is_resumed().then_some(false);
        loop {
            let facts = state.survey.look(&state.config)?;
            let decision = decide(&facts);
            tracing::debug!(?facts, "start: this member {}", decision.text());
            match self.step(decision, &facts, &mut state)? {
                Next::Look => {}
                Next::Open(start) => return self.finish(start, state).map(Continue),
                Next::Exit(signal) => return Ok(Break(signal)),
            }
        }
    }

    fn step(
        &self,
        decision: Decision,
        facts: &Facts,
        state: &mut Starting,
    ) -> anyhow::Result<Next> {
        match decision {
            Decision::Refuse(why) => return Err(why.error(&state.config)),
            Decision::TakeOver => self.take_over(state)?,
            Decision::GiveWay => {
                tracing::warn!(
                    "this directory has the cluster of a start without settings, which no client has written to: using --initial-cluster instead"
                );
                state.replace_data(|_| Ok(()))?;
            }
            Decision::Discover => {
                bootstrap::discover(&mut state.config)?;
                state.survey.has_discovered = true;
            }
            Decision::LookForBackups => {
                state.survey.has_backups = Some(self.has_backups(&state.config)?)
            }
            Decision::AwaitOperator => {
                // Refuse clients, so that they try another member at once.
                (state.sockets, state.survey.has_backups) = (None, None);
                thread::sleep(LOOK_AGAIN_AFTER);
            }
            Decision::Found | Decision::Join => {
                state.announce(false)?;
                state.bind(self.tls)?;
                return Ok(Next::Open(Start::New(
                    self.peers.identify(&state.config, &state.dir)?,
                )));
            }
            Decision::AwaitAdmission => return self.await_admission(facts.is_retired, state),
            Decision::InstallRecovered => {
                let recovered = layout::recovered(&state.config.data_dir);
                state.replace_data(|config| staged_restore::install(config, &recovered))?;
                state.is_recovered = true;
            }
            Decision::AskMembers => self.ask_members(facts, state)?,
            Decision::IgnoreForce => {
                tracing::warn!(
                    "ignoring --force-new-cluster, because this member has no data, or other members run: remove the flag, or stop the others and start again"
                );
                state.config.force_new_cluster = false;
            }
            Decision::Unretire => Marker::Retired.remove(&state.dir.member)?,
            Decision::CancelRecovery => restart::end_recovery(&state.dir.member)?,
            Decision::Recover => self.recover(state)?,
            Decision::Force | Decision::Run => return state.on_own_data().map(Next::Open),
        }
        Ok(Next::Look)
    }

    fn take_over(&self, state: &mut Starting) -> anyhow::Result<()> {
        let Starting { config, dir, .. } = state;
        // etcd's log can't be moved out of a separate directory.
        let may_retire = self.join.is_some()
            && config.wal_dir.as_os_str().is_empty()
            && !config.force_new_cluster;
        match dir.take_over(config) {
            Err(error)
                if may_retire
                    && matches!(error.downcast_ref(), Some(TakeoverError::Removed(_))) =>
            {
                tracing::warn!("membership: etcd had removed this member; retiring its data");
                bootstrap::retire(&dir.member)?;
            }
            taken => taken?,
        }
        state.survey.has_checked_etcd = true;
        Ok(())
    }

    fn ask_members(&self, facts: &Facts, state: &mut Starting) -> anyhow::Result<()> {
        let stored = state.survey.stored.clone().unwrap_or_default();
        let is_repeated = facts.force.is_some_and(|it| it.is_repeated);
        let runtime = super::runtime()?;
        let asked = bootstrap::others_run(&stored, &state.config, &self.peers.grpc, is_repeated);
        let others_run = runtime.block_on(asked);
        // A DNS lookup that hangs must not delay the start.
        runtime.shutdown_background();
        if !others_run && facts.has_other_voters {
            bootstrap::leave_behind(&state.dir.member, stored.own.iter().chain(&stored.others))?;
        }
        state.survey.others_run = Some(others_run);
        Ok(())
    }

    /// The backups of a running cluster don't count: this member may be its last founder to start.
    fn has_backups(&self, config: &Config) -> anyhow::Result<bool> {
        let runtime = super::runtime()?;
        let obstacle = runtime.block_on(InitialData::new(config)?.obstacle());
        // A DNS lookup that hangs must not delay the start.
        runtime.shutdown_background();
        match obstacle {
            Some(why) if !bootstrap::has_served(config, &self.peers.grpc)? => {
                tracing::warn!("not founding a cluster: {why}");
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn await_admission(&self, is_retired: bool, state: &mut Starting) -> anyhow::Result<Next> {
        let join = self
            .join
            .expect("only a member with --sternpost-join waits for that");
        let config = state.config.clone();
        let mut data = InitialData::new(&config)?;
        state.bind(self.tls)?;
        let sockets = state.sockets.take().expect("they are bound");
        let process = (self.tls, self.metrics, &mut state.signals);
        let joined = match join.wait(&config, (is_retired, &mut data), sockets, process)? {
            Continue(joined) => joined,
            Break(signal) => return Ok(Next::Exit(signal)),
        };
        let founds = matches!(joined, Joined::Native(Bootstrap::New { .. }));
        state.is_restored = state.replace_data(|_| Ok(founds && data.install()?))?;
        if state.is_restored {
            return Ok(Next::Look);
        }
        state.announce(false)?;
        Ok(Next::Open(Start::New(match joined {
            Joined::Native(bootstrap) => bootstrap,
            Joined::Mixed(identity) => {
                bootstrap::prepare_mixed(&state.dir, identity)?;
                Bootstrap::Join { identity }
            }
        })))
    }

    fn recover(&self, state: &mut Starting) -> anyhow::Result<()> {
        let dir = &state.dir;
        dir.prepare()?;
        raise_revision::recover(&state.config, dir, |config| {
            let (bootstrap, observer) = (bootstrap::restart(config), self.observer.clone());
            Ok(self
                .peers
                .open(bootstrap, (config, dir), self.metrics, observer)?
                .0)
        })?;
        // The member is the only one now, and has begun its timeline.
        state.config.force_new_cluster = false;
        (state.survey.stored, state.is_recovered) = (None, true);
        Ok(())
    }

    fn finish(&self, start: Start, mut state: Starting) -> anyhow::Result<Decided> {
        state.bind(self.tls)?;
        state.note_flags(&start)?;
        if self.join.is_some() {
            staged_restore::discard(&layout::recovered(&state.config.data_dir));
            staged_restore::discard(&layout::staged_restore(&state.config.data_dir));
        }
        Ok(Decided {
            start,
            config: state.config,
            dir: state.dir,
            sockets: state.sockets.expect("they are bound"),
            signals: state.signals,
        })
    }
}

impl Starting {
    fn bind(&mut self, tls: &Tls) -> anyhow::Result<()> {
        if self.sockets.is_none() {
            self.sockets = Some(Sockets::bind(&self.config, tls)?);
        }
        Ok(())
    }

    fn replace_data<T>(
        &mut self,
        install: impl FnOnce(&Config) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.survey.stored = None;
        self.dir.replace(&self.config, || install(&self.config))
    }

    /// Lets later starts tell that a flag for one occasion is left over.
    fn note_flags(&self, start: &Start) -> io::Result<()> {
        let (dir, forced) = (&self.dir.member, self.may_have_force.to_string());
        match Marker::Forced.read(dir)? {
            Some(last) if last == forced => {}
            // Without the marker, an earlier force of the cluster counts as this member's. That is
            // the safe side, so a member on a full disk starts without it.
            None if !self.may_have_force => {
                if !matches!(start, Start::New(_)) {
                    let _ = Marker::Forced.write(dir, &forced);
                }
            }
            _ => Marker::Forced.write(dir, &forced)?,
        }
        if self.config.sternpost_reset_root_password
            && matches!(start, Start::New(Bootstrap::Join { .. }))
        {
            Marker::PasswordReset.write(dir, "")?;
        }
        Ok(())
    }

    fn announce(&self, has_data: bool) -> anyhow::Result<()> {
        self.dir.prepare()?;
        report::starting(&self.config, &self.dir, has_data);
        Ok(())
    }

    fn on_own_data(&self) -> anyhow::Result<Start> {
        if !self.config.sternpost_restore_url.is_empty() && !self.is_restored {
            tracing::warn!(
                "membership: this member has data, so --sternpost-restore-url is ignored; to restore, empty the volumes of all members"
            );
        }
        self.announce(true)?;
        Ok(if self.is_recovered {
            Start::Recovered
        } else {
            Start::Existing
        })
    }
}
