//! The components of a running member. [`Services::start`] builds them, connects them with each
//! other, and starts the background tasks that run until the member stops.

use crate::snapshot_stream::Snapshots;
use crate::{
    admission::{FairQueue, Window},
    backup::Backups,
    cluster::{
        self, BackupDuty, Callbacks, ConsistencyChecker, DigestMismatch, LeaderLink, Membership,
        Prober,
    },
    lease::{self, Leases},
    member::{Member, MemberRole},
    read::{Reader, scrub, stream::Streams},
    watch::hub::{HubOptions, Hubs},
    write::{admission::WriteAdmission, compactor, propose::Proposer, quota::Quota},
};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{panic::AssertUnwindSafe, sync::Arc};
use sternpost_auth::{Passwords, Tokens};
use sternpost_config::Config;
use sternpost_metrics::Metrics;
use sternpost_mixed::Mixed;
use sternpost_raft::{RaftNode, peer::GrpcTransport};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// All components of a member. Each component owns its state, and all of them share the [`Member`].
pub struct Services {
    /// Configuration, raft node, metrics and role of this member, shared by all components.
    pub member: Arc<Member>,
    /// Executes reads.
    pub reader: Arc<Reader>,
    /// Open `RangeStream` calls.
    pub streams: Streams,
    /// Snapshots that are being streamed to clients.
    pub snapshots: Snapshots,
    /// Proposes commands.
    pub proposer: Arc<Proposer>,
    /// Admits the writes of clients.
    pub writes: WriteAdmission,
    /// Hashes and verifies passwords.
    pub passwords: Passwords,
    /// Logins take turns here. Each thread for passwords has one job ready beside its current one.
    pub logins: Arc<FairQueue>,
    /// The user `root` has its own queue, so that it doesn't wait for a turn of each other client.
    pub root_logins: Arc<FairQueue>,
    /// The watch hubs, which deliver events to watchers. Each RPC thread has one.
    pub hubs: Hubs,
    /// Grants, renews and expires leases.
    pub leases: Arc<Leases>,
    /// Probes the other members for reachability.
    pub prober: Arc<Prober>,
    /// Asks members that can't be dialled to open the connection.
    pub callbacks: Arc<Callbacks>,
    /// Executes membership changes.
    pub membership: Arc<Membership>,
    /// Compares the data of the members to detect corruption.
    pub consistency: Arc<ConsistencyChecker>,
    /// Whether this member takes the cluster's backups.
    pub backup_duty: Arc<BackupDuty>,
    /// Takes backups, if they are configured.
    pub backups: Backups,
    published: CancellationToken,
    tasks: TaskTracker,
}

impl Services {
    /// Builds the components around an open raft node and starts their tasks on the current Tokio
    /// runtime. `members` provides the connections to the other members.
    pub fn start(
        config: Config,
        node: (RaftNode, Option<Arc<Mixed>>),
        metrics: Metrics,
        role: Arc<MemberRole>,
        tokens: Tokens,
        (members, callbacks): (GrpcTransport, Arc<Callbacks>),
    ) -> Arc<Self> {
        let member = Arc::new(Member::new(config, node, metrics, role, tokens));
        let reader = Arc::new(Reader::new(member.clone()));
        let proposer = Arc::new(Proposer::new(member.clone()));
        let link = Arc::new(LeaderLink::new(member.clone(), members));
        let takes_backups = !member.config.sternpost_backup_url.is_empty();
        let backup_duty = Arc::new(BackupDuty::new(takes_backups));
        let mismatch = Arc::new(DigestMismatch::default());
        let prober = Prober::new(
            member.clone(),
            link.clone(),
            backup_duty.clone(),
            mismatch.clone(),
        );
        let prober = Arc::new(prober);
        let membership = Membership::new(reader.clone(), link.clone(), prober.clone());
        let hub_options = HubOptions {
            fragment_bytes: member.config.grpc_receive_max(),
            election_timeout: member.config.election_timeout,
        };
        let hubs = Hubs::new(
            member.node.clone(),
            member.metrics.clone(),
            hub_options,
            &member.memory,
        );
        let consistency =
            ConsistencyChecker::new(reader.clone(), proposer.clone(), prober.clone(), mismatch);
        let services = Arc::new(Self {
            consistency: Arc::new(consistency),
            hubs,
            streams: Streams::new(reader.clone()),
            snapshots: Snapshots::new(reader.clone()),
            writes: WriteAdmission::new(
                reader.clone(),
                Quota::new(proposer.clone(), reader.clone()),
            ),
            passwords: Passwords::new(&member.config),
            logins: FairQueue::new(Window::fixed(2 * Passwords::threads() as u64)),
            root_logins: FairQueue::new(Window::fixed(2 * Passwords::threads() as u64)),
            leases: Arc::new(Leases::new(reader.clone(), proposer.clone(), link.clone())),
            membership: Arc::new(membership),
            backups: Backups::default(),
            published: CancellationToken::new(),
            tasks: TaskTracker::new(),
            member,
            reader,
            proposer,
            prober,
            backup_duty,
            callbacks,
        });
        services.start_tasks(link);
        services
    }

    fn start_tasks(self: &Arc<Self>, link: Arc<LeaderLink>) {
        let member = &self.member;
        // Admission depends on the member's role and on whether calls need authentication, so both
        // must be known before the first call.
        member.update_role();
        member.rates.update(member.node.reads());
        let all = self.clone();
        self.spawn(async move { all.member.leadership.follow(&all.member.metrics).await });
        let all = self.clone();
        self.spawn(async move {
            let election_timeout = all.member.config.election_timeout;
            all.member
                .leadership
                .watch_leader_loss(election_timeout)
                .await;
        });
        let all = self.clone();
        self.spawn(async move { all.streams.follow_compactions().await });
        let all = self.clone();
        self.spawn(async move { all.writes.quota.disarm_when_free().await });
        let all = self.clone();
        self.spawn(async move { all.member.record_history().await });
        self.spawn(cluster::follow(self.prober.clone()));
        self.spawn(cluster::probe(self.prober.clone()));
        self.spawn(cluster::look_for_original(member.clone(), link.clone()));
        self.spawn(cluster::introduce(
            member.clone(),
            link,
            self.published.clone(),
        ));
        self.spawn(cluster::shed(member.clone()));
        self.spawn(scrub::run(self.reader.clone()));
        self.spawn(cluster::compare(self.consistency.clone()));
        self.spawn(cluster::promote(self.membership.clone()));
        self.spawn(cluster::raise_feature_level(
            self.prober.clone(),
            self.proposer.clone(),
            self.published.clone(),
        ));
        self.spawn(cluster::mixed(
            self.proposer.clone(),
            self.consistency.clone(),
        ));
        self.spawn(cluster::follow_rollbacks(
            self.proposer.clone(),
            self.published.clone(),
        ));
        self.spawn(lease::run(self.leases.clone()));
        self.spawn(compactor::run(self.proposer.clone()));
        let publish = cluster::publish(
            self.reader.clone(),
            self.proposer.clone(),
            self.published.clone(),
        );
        let (reader, checker) = (self.reader.clone(), self.consistency.clone());
        self.spawn(cluster::check_takeover(reader, checker, publish));
        self.backups.start(
            self.reader.clone(),
            self.proposer.clone(),
            self.backup_duty.clone(),
            self.published.clone(),
        );
        if let Some(usage) = member.usage.clone() {
            // The labels name prefixes and users, and `/metrics` needs no login.
            let gauges = usage.gauges().filter(|_| member.config.sternpost_usage);
            gauges.for_each(|gauge| member.metrics.add(gauge));
            let (store, stopping) = (member.node.reads().clone(), member.stopping.clone());
            self.tasks.spawn_blocking(move || {
                if let Err(error) = usage.run(&store, || stopping.is_cancelled()) {
                    tracing::error!(%error, "usage: reading the store failed; counting has stopped");
                }
            });
        }
        self.tasks.close();
    }

    /// Runs a task until the member stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that Tokio's task code isn't compiled once for each task.
        self.spawn_boxed(task.boxed());
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let stopping = self.member.stopping.clone();
        self.tasks.spawn(async move {
            let task = AssertUnwindSafe(stopping.run_until_cancelled_owned(task));
            // The tasks are safe to cancel at any await. A panic means a broken invariant, and the
            // process must not continue without the task: leases, for example, would never expire.
            if task.catch_unwind().await.is_err() {
                tracing::error!("background task panicked; aborting the process");
                sternpost_process::sockets::hang_up();
                std::process::abort();
            }
        });
    }

    /// Waits until the cluster has stored this member's name and URLs, and has given it its vote if
    /// it was added as a voter. The member serves clients only after that.
    pub async fn wait_published(&self) {
        self.published.cancelled().await;
    }

    /// Stops the background tasks. The caller that opened the raft node closes it.
    pub async fn stop(&self) {
        self.member.stopping.cancel();
        self.tasks.wait().await;
    }
}
