//! Runs a server process, from its flags to its exit:
//!
//! 1. Load the configuration and start the log.
//! 2. Open certificates and keys, and bind all sockets, so that most errors appear before any
//!    data is touched.
//! 3. Decide how the member starts (`start`). Open the node, then start the services.
//! 4. Serve peers and metrics while the member catches up. Start serving clients once the member
//!    has published its name and URLs in the cluster.
//! 5. On SIGTERM, SIGINT or removal from the cluster, let requests in flight finish, then stop the
//!    services, the node and the peer connections.

mod check;
mod join;
mod memory_limit;
mod node;
mod report;
mod signals;
mod sockets;
mod start;
mod startup;

use crate::{
    allocator,
    api::RootPassword,
    audit::Audit,
    backup::BackupPlan,
    member::{Member, MemberRole, NodeObserver, exit_fatally, restart, stop_signal},
    services::Services,
    transport::{Limits, PeerListeners, Transport, default_host},
};
use anyhow::anyhow;
use join::AutoJoin;
use signals::Signals;
use sockets::{ListenerServices, Sockets};
use start::{Decided, Starter};
use std::{env, io, ops::ControlFlow, sync::Arc, time::Duration};
use sternpost_auth::Tokens;
use sternpost_autojoin::{Restart, Supervisor};
use sternpost_config::{Config, ConfigMessage, EarlyExit, Loaded};
use sternpost_datadir::bootstrap::{self, PresenceCheck, RivalCheck};
use sternpost_metrics::Metrics;
use sternpost_process::descriptors::{self, ListenerClass};
use sternpost_process::logging::{self, notify};
use sternpost_storage::layout;
use sternpost_telemetry::traces;
use sternpost_tls::Tls;
use tokio::signal::unix::SignalKind;

/// Runs a server and returns its exit code. After a shutdown on a signal, the process re-raises
/// that signal, as etcd does.
pub fn run(program: &str, arguments: &[String]) -> i32 {
    if let Some((variable, value)) = allocator::missing_variable()
        && !sternpost_config::only_prints(arguments)
    {
        let error = restart::exec_with(variable, &value);
        eprintln!("{error}; to stay within ulimit, set {variable}={value}");
    }
    if let Err(error) = stop_signal::install() {
        eprintln!("can't handle signals: {error}");
        return 1;
    }
    let say = |name: &String| eprintln!("the variable {name} is not UTF-8 text: correct it");
    let Ok(variables) = variables().inspect_err(say) else {
        return 2;
    };
    let (config, notices) = match sternpost_config::load(arguments, &variables) {
        Ok(loaded) if loaded.check_only => return check_config(loaded),
        Ok(loaded) => (loaded.config, loaded.notices),
        Err(EarlyExit::Print(text)) => {
            print!("{text}");
            return 0;
        }
        Err(EarlyExit::Usage(text)) => {
            let text = logging::redact_text(&text);
            eprintln!("{text}\n`{program} --help` lists all flags.");
            return 2;
        }
        Err(EarlyExit::Refuse {
            check_only: true,
            notices,
            why,
            ..
        }) => return check::refuse(&notices, &why),
        Err(EarlyExit::Refuse {
            config,
            notices,
            why,
            ..
        }) => return refuse(*config, &notices, &why),
    };
    if let Err(error) = logging::start(&config) {
        eprintln!("can't open the log: {error}");
        return 1;
    }
    report::notices(&notices);
    report::arguments(program, arguments);
    let limits = descriptors::raise().and_then(|()| lock_memory(&config));
    if let Err(error) = limits {
        report::fatal(&error);
        return 1;
    }
    #[cfg(feature = "testing")]
    if let Err(error) = crate::failpoints::start(&variables) {
        report::fatal(&error);
        return 1;
    }
    let member_dir = layout::member(&config.data_dir);
    match with_host(config).and_then(serve) {
        Ok(ExitReason::Signal(signal)) => stop_signal::exit_by(signal.as_raw_value()),
        Ok(ExitReason::Removed) => 0,
        Ok(ExitReason::Restart(how)) => {
            report::fatal(&restart::exec(how, &member_dir));
            1
        }
        Err(error) => {
            report::fatal(&error);
            1
        }
    }
}

/// Fills in the defaults that depend on this host.
fn with_host(mut config: Config) -> anyhow::Result<Config> {
    if !config.sternpost_join.is_empty() {
        sternpost_autojoin::complete(&mut config, default_host())?;
        restart::resume(&mut config);
    } else if let Some(host) = default_host() {
        config.replace_localhost(host);
    }
    Ok(config)
}

/// Logs why the configuration is refused, and returns the exit code.
fn refuse(mut config: Config, notices: &[ConfigMessage], why: &ConfigMessage) -> i32 {
    start_error_log(&mut config);
    report::notices(notices);
    report::refusal(why);
    1
}

/// Starts logging in order to report that the configuration was rejected. If the log is configured
/// to go only to a file, stderr is added as an output, because the operator looks there first. If
/// the log settings themselves are invalid, stderr is the only output.
fn start_error_log(config: &mut Config) {
    let outputs = &mut config.log_outputs;
    if !outputs
        .iter()
        .any(|output| sternpost_config::is_stream(output))
    {
        outputs.push("stderr".to_owned());
    }
    if logging::start(config).is_err() {
        config.log_outputs = vec!["stderr".to_owned()];
        // The error can be ignored: with stderr as the only output, no file needs opening.
        let _ = logging::start(config);
    }
}

/// Runs `--check-config`.
fn check_config(loaded: Loaded) -> i32 {
    logging::start_plain();
    report::notices(&loaded.notices);
    match with_host(loaded.config).and_then(check::run) {
        Ok(found) => {
            print!("{}", logging::redact_text(&found));
            0
        }
        Err(error) => {
            report::fatal(&error);
            1
        }
    }
}

/// The variables that are text. Fails with the name of a setting that isn't.
fn variables() -> Result<Vec<(String, String)>, String> {
    let named = env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    let read = named.filter_map(|(name, value)| match value.into_string() {
        Ok(value) => Some(Ok((name, value))),
        Err(_) => name.starts_with("ETCD_").then_some(Err(name)),
    });
    read.collect()
}

/// Locks the process's memory if `--memory-mlock` is set, so that it is not swapped out. Pages that
/// are reserved but unused are not faulted in.
fn lock_memory(config: &Config) -> anyhow::Result<()> {
    use rustix::mm::{MlockAllFlags as Flags, mlockall};
    if !config.memory_mlock {
        return Ok(());
    }
    allocator::return_locked_pages();
    mlockall(Flags::CURRENT | Flags::FUTURE | Flags::ONFAULT).map_err(|error| {
        anyhow!("--memory-mlock: {error}: raise the locked memory limit (ulimit -l, LimitMEMLOCK=), or omit the flag")
    })
}

/// Runs the server until it ends, and returns the reason.
fn serve(mut config: Config) -> anyhow::Result<ExitReason> {
    let tls = Tls::open(&config)?;
    let tokens = Tokens::load(&config)?;
    BackupPlan::new(&config)?;
    let root_password = RootPassword::read(&config)?;
    let metrics = Metrics::new(config.metrics);
    let audit = open_audit_log(&config, &metrics)?;
    tls.expiries.iter().for_each(|gauge| metrics.add(gauge));
    memory_limit::detect(&mut config);
    let join = AutoJoin::new(&config, &metrics);
    let routes = join.as_ref().map(|join| join.routes.clone());
    let peers = node::Peers::new(&config, &metrics, &tls, routes);
    let role = Arc::new(MemberRole::default());
    let observer = NodeObserver::new(&config, &metrics, &role);
    let starter = Starter {
        tls: &tls,
        metrics: &metrics,
        peers: &peers,
        observer: &observer,
        join: join.as_ref(),
    };
    let Decided {
        start,
        config,
        dir,
        sockets,
        signals,
    } = match starter.run(config)? {
        ControlFlow::Continue(decided) => decided,
        ControlFlow::Break(signal) => return Ok(ExitReason::Signal(signal)),
    };
    start_telemetry(&config);
    let bootstrap = start.bootstrap(&config);
    let opened = peers.open(bootstrap, (&config, &dir), &metrics, observer.clone());
    let (node, mixed) = opened.inspect_err(|_| observer.replace_older_copy())?;
    let presence = PresenceCheck::start(&dir, |text| exit_fatally(text))?;
    report::constants(&metrics, &config, node.identity());
    let supervisor = join.map(|join| join.supervisor(&config, &start, &node, &tls));
    if let Some(supervisor) = &supervisor {
        role.readiness.get_or_init(|| supervisor.readiness.clone());
    }
    let gates = Gates {
        rivals: RivalCheck::new(&node, &config, &dir, &peers.grpc)?,
        root_password,
    };
    let ended = runtime()?.block_on(async {
        let signals = signals.map_or_else(|| Signals::new(config.log_level), Ok)?;
        let members = (peers.grpc, peers.callbacks);
        let services = Services::start(config, (node, mixed), metrics, role, tokens, members);
        run_member(services, sockets, audit, supervisor, gates, signals).await
    });
    drop((presence, dir));
    traces::stop();
    ended.map_err(anyhow::Error::from)
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_name("member")
        .build();
    runtime.map_err(anyhow::Error::from)
}

/// As in etcd, a collector address that can't be used doesn't keep the member from serving.
fn start_telemetry(config: &Config) {
    if config.enable_pprof {
        tracing::info!(path = "/debug/pprof", "pprof is enabled");
    }
    if !config.enable_distributed_tracing {
        return;
    }
    let options = traces::Options {
        address: &config.distributed_tracing_address,
        service_name: &config.distributed_tracing_service_name,
        service_version: &sternpost_config::version::build(),
        instance_id: &config.distributed_tracing_instance_id,
        samples_per_million: config.distributed_tracing_sampling_rate,
    };
    match traces::start(&options) {
        Ok(()) => tracing::info!("distributed tracing setup enabled"),
        Err(error) => tracing::warn!(error, "tracing: no spans will be exported"),
    }
}

fn open_audit_log(config: &Config, metrics: &Metrics) -> anyhow::Result<Option<Arc<Audit>>> {
    let path = &config.audit_log;
    if path.as_os_str().is_empty() {
        return Ok(None);
    }
    let lost = metrics.server.audit_lost_lines.clone();
    let audit = Audit::start(path.clone(), config.audit_log_max_size, lost);
    audit
        .map(Some)
        .map_err(|error| anyhow!("--audit-log {}: {error}", path.display()))
}

/// Why the server exits.
enum ExitReason {
    /// It received a signal.
    Signal(SignalKind),
    /// The cluster has removed this member.
    Removed,
    /// Automatic membership requires a restart.
    Restart(Restart),
}

/// How long a removed member keeps serving, as in etcd. If a client sent the removal request to
/// this very member, the delay lets the response reach that client.
const REMOVED_DELAY: Duration = Duration::from_secs(1);

async fn ended(
    member: &Member,
    supervisor: Option<&Supervisor>,
    signals: &mut Signals,
) -> ExitReason {
    let removed = async {
        let reason = match supervisor {
            Some(supervisor) => tokio::select! {
                how = supervisor.restart() => ExitReason::Restart(how),
                () = member.role.removed() => ExitReason::Restart(Restart::Rejoin),
            },
            None => {
                member.role.removed().await;
                ExitReason::Removed
            }
        };
        tokio::time::sleep(REMOVED_DELAY).await;
        reason
    };
    tokio::select! {
        signal = signals.next() => ExitReason::Signal(signal),
        reason = removed => reason,
    }
}

/// What a member must pass before it serves clients.
struct Gates {
    rivals: RivalCheck,
    root_password: Option<RootPassword>,
}

/// Waits until the member may serve clients.
async fn prepare(
    services: &Arc<Services>,
    supervisor: Option<&Supervisor>,
    gates: Gates,
) -> io::Result<()> {
    let mut rivals = gates.rivals;
    rivals.run().await.map_err(io::Error::other)?;
    services.spawn(async move {
        if let Err(error) = rivals.follow().await {
            exit_fatally(&error.to_string());
        }
    });
    services.wait_published().await;
    if let Some(supervisor) = supervisor {
        supervisor.readiness.granted().await;
    }
    if let Some(password) = gates.root_password {
        password.enable_authentication(services).await;
        services.spawn(password.reconcile(services.clone()));
    }
    crate::api::check_no_password_is_ignored(services)?;
    if let Some(supervisor) = supervisor {
        supervisor.readiness.set_serving();
    }
    Ok(())
}

async fn run_member(
    services: Arc<Services>,
    mut sockets: Sockets,
    audit: Option<Arc<Audit>>,
    supervisor: Option<Arc<Supervisor>>,
    gates: Gates,
    mut signals: Signals,
) -> io::Result<ExitReason> {
    let member = &services.member;
    let mut transport = Transport::start(Limits::new(&member.config), member.memory.clone())?;
    let mut peers = PeerListeners::on(member.node.peer_runtime(), Limits::new(&member.config));
    services.spawn(memory_limit::follow(services.clone()));
    if let Some(supervisor) = supervisor.clone() {
        services.spawn(supervisor.run());
    }
    let supervisor = supervisor.as_deref();
    let handlers = ListenerServices::new(&services, &transport, audit.clone(), supervisor);
    if member.config.feature_gates.enabled("InitialCorruptCheck")
        && let Err(why) = services.consistency.check_at_start().await
    {
        stop_member(&services).await;
        return Err(io::Error::other(why));
    }
    report::serving(member, &sockets.peer, &sockets.metrics);
    for listener in &mut sockets.peer {
        listener.protocols.rollout = supervisor.map(|it| it.service.plaintext.clone());
    }
    peers.listen_with_callbacks(sockets.peer, handlers.peer.clone(), &services.callbacks)?;
    for listener in sockets.metrics {
        transport.listen(listener, handlers.metrics.clone(), ListenerClass::Probes)?;
    }
    let rivals = gates.rivals.clone();
    let why = tokio::select! {
        prepared = prepare(&services, supervisor, gates) => match prepared {
            Ok(()) => None,
            Err(why) => {
                close(&services, transport, peers, None).await;
                return Err(why);
            }
        },
        why = ended(member, supervisor, &mut signals) => Some(why),
        never = startup::report_progress(member) => never,
    };
    let why = match why {
        Some(why) => why,
        None => {
            report::ready(member, &sockets.client, &sockets.client_http);
            for listener in sockets.client {
                transport.listen(listener, handlers.client.clone(), ListenerClass::Clients)?;
            }
            for listener in sockets.client_http {
                let pages = handlers.client_http.clone();
                transport.listen(listener, pages, ListenerClass::Clients)?;
            }
            notify::ready();
            ended(member, supervisor, &mut signals).await
        }
    };
    match &why {
        ExitReason::Signal(signal) => report::signal(*signal),
        ExitReason::Removed => note_removal(&rivals).await,
        ExitReason::Restart(_) => {}
    }
    let leaving = supervisor.filter(|_| matches!(why, ExitReason::Signal(_)));
    let is_interrupted = tokio::select! {
        () = close(&services, transport, peers, leaving) => false,
        () = second_signal(&why, &mut signals) => true,
    };
    if let Some(audit) = audit {
        audit.finish();
    }
    if is_interrupted {
        // The runtime would wait for threads that only `close` stops.
        stop_signal::exit_now();
    }
    Ok(why)
}

/// This exit is etcd's, but a rival among the removers also stops later starts.
async fn note_removal(rivals: &RivalCheck) {
    report::removed();
    if let Err(error) = rivals.look_at_remover().await {
        tracing::warn!("{error}");
    }
}

/// Waits until the process has received two signals in all. The first lets a shutdown finish.
async fn second_signal(why: &ExitReason, signals: &mut Signals) {
    if !matches!(why, ExitReason::Signal(_)) {
        signals.next().await;
    }
    signals.next().await;
}

async fn stop_member(services: &Services) {
    services.stop().await;
    logging::consensus_stops();
    services.member.node.shutdown().await;
    services.backups.finish().await;
}

/// Shuts down. Peer connections close last, because a new leader may need this member's vote.
async fn close(
    services: &Services,
    mut transport: Transport,
    peers: PeerListeners,
    leaving: Option<&Supervisor>,
) {
    let member = &services.member;
    member.node.announce_shutdown();
    if let Some(supervisor) = leaving {
        supervisor.begin_shutdown();
    }
    report::closing(&member.config, "closing etcd server");
    transport.stop();
    let grace = member.config.request_timeout();
    let drained = tokio::task::spawn_blocking(move || transport.drain(grace));
    match drained.await {
        Ok(0) => {}
        Ok(cut) => tracing::warn!(
            connections = cut,
            "shutdown: closed connections with unfinished requests"
        ),
        Err(error) => tracing::warn!(%error, "shutdown: waiting for open requests failed"),
    }
    if let Some(supervisor) = leaving
        && supervisor.leave().await
    {
        match bootstrap::retire(&layout::member(&member.config.data_dir)) {
            Ok(()) => tracing::info!("membership: left the cluster"),
            Err(error) => tracing::warn!(
                %error,
                "membership: left the cluster, but can't mark the data as retired"
            ),
        }
    }
    stop_member(services).await;
    peers.stop();
    report::closing(&member.config, "closed etcd server");
}
