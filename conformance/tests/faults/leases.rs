//! A lease lives at least for the TTL that was returned to the client, even if the leader changes.
//! Once its revocation is acknowledged, no member reports it as alive.

use pb::LeaseKeepAliveRequest;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use sternpost_conformance::binaries;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan};
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::network::{Network, Protocol, links::Rule};
use sternpost_conformance::size;
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const SIZE: usize = 3;
/// Number of leases whose lifetime is measured, and their TTL. The TTL is longer than an election
/// on a busy machine.
const LEASES: i64 = 8;
const TTL: Duration = Duration::from_secs(4);
/// How long the leases are renewed before the leader is lost: longer than their TTL.
const RENEWED_FOR: Duration = Duration::from_millis(4500);
/// How long clients keep sending renewals to an isolated leader. This is longer than the leader is
/// allowed to keep granting renewals.
const ISOLATED_FOR: Duration = Duration::from_secs(2);
/// Pause between two renewals of a lease.
const RENEW_EVERY: Duration = Duration::from_millis(50);
/// Time limit for the response to a renewal.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for the expiry of a lease.
const LIMIT: Duration = Duration::from_secs(60);

/// A fault that affects the leader.
#[derive(Clone, Copy, Debug)]
enum LeaderFault {
    Kill,
    Pause,
    /// Isolated from the other members, but not from clients.
    Cut,
}

/// Renews a lease once and returns its new TTL in seconds, or 0 if the lease doesn't exist.
async fn renew(client: Client, id: i64) -> Result<i64, tonic::Status> {
    let requests = tokio_stream::iter([LeaseKeepAliveRequest { id }]);
    let answers = client.lease.clone().lease_keep_alive(requests).await?;
    let answer = answers.into_inner().message().await?;
    Ok(answer.expect("each request is answered").ttl)
}

/// Leases that a client renews.
struct RenewedLeases {
    clients: Vec<Client>,
    ids: Vec<i64>,
}

impl RenewedLeases {
    async fn grant(cluster: &Cluster, first: i64, ttl: Duration) -> Self {
        let clients: Vec<Client> = (0..SIZE).map(|nth| cluster.client(nth)).collect();
        let ids: Vec<i64> = (first..first + LEASES).collect();
        let ttl = i64::try_from(ttl.as_secs()).expect("it is short");
        let mut lease = clients[0].lease.clone();
        for &id in &ids {
            let request = pb::LeaseGrantRequest { ttl, id };
            lease.lease_grant(request).await.expect("there is a leader");
        }
        Self { clients, ids }
    }

    /// Renews all leases for the duration `time`, sending the renewals to each of `members` in
    /// turn. For each lease, returns the time at which its last successful renewal was sent. The
    /// lease must live for its TTL from then on.
    async fn renew_by(&self, members: &[usize], time: Duration) -> Vec<Option<Instant>> {
        let until = Instant::now() + time;
        let renewals = self.ids.iter().map(|&id| async move {
            let mut promised: Option<Instant> = None;
            let mut turns = members.iter().cycle();
            while Instant::now() < until {
                let client = self.clients[*turns.next().expect("there is a member")].clone();
                let asked = Instant::now();
                match timeout(RESPONSE_TIMEOUT, renew(client, id)).await {
                    Ok(Ok(0)) => assert!(
                        promised.is_none_or(|promised| promised + TTL <= Instant::now()),
                        "lease {id} expired too early"
                    ),
                    Ok(Ok(_)) => promised = Some(asked),
                    Ok(Err(_)) | Err(_) => {}
                }
                sleep(RENEW_EVERY).await;
            }
            promised
        });
        futures_util::future::join_all(renewals).await
    }

    /// Waits until a member reports that a lease is gone, and returns the time of that report.
    async fn expiry(&self, nth: usize, id: i64) -> Instant {
        wait::until_async("the end of a lease", LIMIT, || async {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            let mut client = self.clients[nth].lease.clone();
            let left = client.lease_time_to_live(request).await.ok()?.into_inner();
            (left.ttl < 0).then(Instant::now)
        })
        .await
    }
}

/// Injects a fault into the leader right after renewals. Measures how long each lease lives after
/// its last successful renewal, and returns the shortest of these times.
async fn shortest_lifetime(cluster: &mut Cluster, fault: LeaderFault, first: i64) -> Duration {
    let leader = cluster.wait_leader().await;
    let kept = RenewedLeases::grant(cluster, first, TTL).await;
    let all: Vec<usize> = (0..SIZE).collect();
    let mut promised = kept.renew_by(&all, RENEWED_FOR).await;
    match fault {
        LeaderFault::Kill => cluster.kill(leader),
        LeaderFault::Pause => cluster.pause(leader),
        LeaderFault::Cut => {
            let network = cluster.network().expect("a cut needs a network");
            let host = |nth: usize| u8::try_from(nth + 1).expect("members are few");
            for other in all.iter().filter(|nth| **nth != leader) {
                network
                    .links()
                    .set_both(host(leader), host(*other), Rule::CUT);
            }
            let alone = kept.renew_by(&[leader], ISOLATED_FOR).await;
            for (promised, later) in promised.iter_mut().zip(alone) {
                *promised = later.or(*promised);
            }
        }
    }
    let next = (leader + 1) % SIZE;
    let lives = kept.ids.iter().zip(promised).map(|(&id, promised)| {
        let expiry = kept.expiry(next, id);
        async move { expiry.await - promised.expect("it was renewed") }
    });
    let lives = futures_util::future::join_all(lives).await;
    match fault {
        LeaderFault::Kill => cluster.spawn(leader),
        LeaderFault::Pause => cluster.resume(leader),
        LeaderFault::Cut => {
            let network = cluster.network().expect("a cut needs a network");
            network.links().heal();
        }
    }
    cluster.wait_healthy_all();
    lives.into_iter().min().expect("there are leases")
}

fn check_lifetimes(addresses: &Addresses, faults: &[LeaderFault]) {
    let plan = Plan::new(Kind::Sternpost, SIZE).without_fsync();
    let mut cluster = plan.on(addresses).start();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    runtime.block_on(async {
        for (fault, first) in faults.iter().zip((0..).map(|nth| 1 + nth * LEASES)) {
            let life = shortest_lifetime(&mut cluster, *fault, first).await;
            println!("{fault:?}: leases of {TTL:?} lived for {life:.2?} at least");
            assert!(life >= TTL, "{fault:?}: expired too early");
        }
    });
}

/// The time of a lease's last renewal exists only in the leader's memory, so the next leader could
/// expire the lease too early.
#[test]
fn a_new_leader_honours_renewals_by_the_old_one() {
    let faults = [LeaderFault::Kill, LeaderFault::Pause, LeaderFault::Cut];
    let tested = Network::run(Protocol::Ipv4, 3, 1, |network| {
        check_lifetimes(&Addresses::Network(Arc::clone(network)), &faults);
    });
    if let Err(why) = tested {
        Network::missing(&why);
        check_lifetimes(&Addresses::loopback(), &faults[..2]);
    }
}

/// The leader is paused, another member takes over, and half of the leases are revoked. Renewals
/// then queue up at the paused leader. When the old leader resumes, its responses must reflect the
/// new leader's state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_returns_no_stale_lease_state() {
    const LONG: Duration = Duration::from_secs(600);
    /// The time allowed for the requests to reach the paused member's sockets.
    const SENT_WITHIN: Duration = Duration::from_millis(200);
    let mut cluster = Plan::new(Kind::Sternpost, SIZE).without_fsync().start();
    // Even if a deposed leader wrongly trusts its outdated state, only about one round in three
    // detects the bug. In the other rounds, the old leader hears from the new one before it answers
    // the renewals.
    for round in 0..size(1, 15) {
        let leader = cluster.wait_leader().await;
        let kept = RenewedLeases::grant(&cluster, 1 + round as i64 * LEASES, LONG).await;
        // One connection for each lease, so that all RPC threads receive requests.
        let clients: Vec<Client> = kept.ids.iter().map(|_| cluster.client(leader)).collect();
        for (client, &id) in clients.iter().zip(&kept.ids) {
            assert_eq!(renew(client.clone(), id).await.expect("it leads"), 600);
        }
        cluster.pause(leader);
        cluster.wait_leader().await;
        let mut next = cluster.client((leader + 1) % SIZE).lease;
        for id in kept.ids.iter().copied().filter(|id| id % 2 == 0) {
            let request = pb::LeaseRevokeRequest { id };
            next.lease_revoke(request).await.expect("two are a quorum");
        }
        let mut renewals = JoinSet::new();
        for (client, &id) in clients.iter().zip(&kept.ids) {
            let client = client.clone();
            renewals.spawn(async move { (id, renew(client, id).await) });
        }
        sleep(SENT_WITHIN).await;
        cluster.resume(leader);
        for (id, ttl) in renewals.join_all().await {
            let expected = if id % 2 == 0 { 0 } else { 600 };
            let ttl = ttl.unwrap_or_else(|status| panic!("lease {id}: {status}"));
            assert_eq!(ttl, expected, "lease {id}");
        }
    }
}

/// During a rolling restart that raises the election timeout, the followers replace a leader long
/// before it steps down.
#[test]
fn a_cut_off_leader_with_a_longer_election_timeout_renews_no_revoked_lease() {
    let tested = Network::run(Protocol::Ipv4, 3, 1, |network| {
        let plan = Plan::new(Kind::Sternpost, SIZE).without_fsync();
        let mut cluster = plan.on(&Addresses::Network(Arc::clone(network))).prepare();
        cluster.set_environment(0, vec![("ETCD_ELECTION_TIMEOUT".into(), "30000".into())]);
        (0..SIZE).for_each(|nth| cluster.spawn(nth));
        cluster.wait_healthy_all();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
        runtime.block_on(async {
            cluster.make_leader(0).await;
            let kept = RenewedLeases::grant(&cluster, 1, Duration::from_secs(600)).await;
            assert_eq!(
                renew(kept.clients[0].clone(), 1).await.expect("it leads"),
                600
            );
            (2..=3).for_each(|other| network.links().set_both(1, other, Rule::CUT));
            let mut next = cluster.client(1).lease;
            let revoked = next.lease_revoke(pb::LeaseRevokeRequest { id: 1 }).await;
            revoked.expect("two are a quorum");
            let renewed = timeout(RESPONSE_TIMEOUT, renew(kept.clients[0].clone(), 1)).await;
            assert!(!matches!(renewed, Ok(Ok(1..))), "{renewed:?}");
        });
    });
    if let Err(why) = tested {
        Network::missing(&why);
    }
}

/// A cluster whose followers acknowledge each write long before the leader has applied it.
struct SlowLeader {
    leader: Client,
    follower: Client,
    _running: (Cluster, Faults),
}

impl SlowLeader {
    /// Starts with the leases 1 to [`LEASES`], for 600 seconds.
    async fn start() -> Self {
        /// Longer than etcd waits for a lease's entry to be applied.
        const SYNC: Duration = Duration::from_millis(1200);
        let disk = Faults::new();
        let plan = Plan::new(Kind::Sternpost, SIZE).flag("--election-timeout=5000");
        let cluster = plan.environment(disk.environment()).start();
        let nth = cluster.wait_leader().await;
        RenewedLeases::grant(&cluster, 1, Duration::from_secs(600)).await;
        let log = cluster.member(nth).wal_dir();
        disk.arm(Fault::Slow(SYNC), &log.display().to_string());
        let (leader, follower) = (cluster.client(nth), cluster.client((nth + 1) % SIZE));
        // The leader treats its disk as fast until it has seen a slow sync.
        attach(&leader, 0).await;
        Self {
            leader,
            follower,
            _running: (cluster, disk),
        }
    }
}

/// Attaches the key `k` to a lease, and returns the revision.
async fn attach(client: &Client, lease: i64) -> i64 {
    let request = pb::PutRequest {
        key: "k".into(),
        lease,
        ..Default::default()
    };
    let answer = client
        .kv
        .clone()
        .put(request)
        .await
        .expect("a put is answered");
    answer.into_inner().header.expect("a header").revision
}

/// Renews and queries a lease at the same time. Returns both TTLs and the number of keys.
async fn observe(client: &Client, id: i64) -> (i64, i64, usize) {
    let mut lease = client.lease.clone();
    let query = lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true });
    let (renewed, left) = tokio::join!(renew(client.clone(), id), query);
    let left = left.expect("a query is answered").into_inner();
    (
        renewed.expect("a renewal is answered"),
        left.granted_ttl,
        left.keys.len(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_slow_disk_knows_what_followers_have_acknowledged() {
    let cluster = SlowLeader::start().await;
    let (id, mut lease) = (1, cluster.follower.lease.clone());
    let everywhere = async |expected| {
        let seen = tokio::join!(observe(&cluster.leader, id), observe(&cluster.follower, id));
        assert_eq!(seen, (expected, expected));
    };
    let revoked = lease.lease_revoke(pb::LeaseRevokeRequest { id }).await;
    revoked.expect("two are a quorum");
    everywhere((0, 0, 0)).await;
    let granted = lease
        .lease_grant(pb::LeaseGrantRequest { id, ttl: 90 })
        .await;
    granted.expect("two are a quorum");
    everywhere((90, 90, 0)).await;
    attach(&cluster.follower, id).await;
    everywhere((90, 90, 1)).await;
}

/// A stream's renewals are answered in order. If each waited for a sync, a client with many
/// leases would lose them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_does_not_wait_for_other_entries() {
    let cluster = SlowLeader::start().await;
    // On a busy machine, the sync may end first by chance.
    wait::until_async("renewals overtake a sync", LIMIT, || async {
        let written = attach(&cluster.follower, 1).await;
        for client in [&cluster.leader, &cluster.follower] {
            assert_eq!(renew(client.clone(), 1).await.expect("it leads"), 600);
        }
        let read = pb::RangeRequest {
            key: "k".into(),
            serializable: true,
            ..Default::default()
        };
        let applied = cluster.leader.kv.clone().range(read).await.ok()?;
        (applied.into_inner().header?.revision < written).then_some(())
    })
    .await;
}

/// The official Go client, which keeps leases alive.
struct GoKeepAlive(Child);

impl GoKeepAlive {
    fn start(cluster: &Cluster, leases: u64) -> Self {
        let dir = binaries::conformance_dir().join("clients/go");
        let built = Command::new("go")
            .args(["build", "-o", "bin/keepalive", "./keepalive"])
            .current_dir(&dir)
            .status()
            .expect("Go is installed: see `make deps`");
        assert!(built.success(), "the client does not build");
        let client = Command::new(dir.join("bin/keepalive"))
            .args([cluster.endpoints(), leases.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut client = client.expect("the client starts");
        let out = client.stdout.as_mut().expect("it is piped");
        let mut ready = [0; 6];
        out.read_exact(&mut ready).expect("all leases are granted");
        assert_eq!(&ready, b"ready\n");
        Self(client)
    }

    /// Stops the client and returns a line for each lost lease.
    fn end(mut self) -> String {
        drop(self.0.stdin.take());
        let (mut text, mut out) = (String::new(), self.0.stdout.take().expect("it is piped"));
        out.read_to_string(&mut text).expect("the output is UTF-8");
        let status = self.0.wait().expect("it ends");
        assert!(status.success(), "{status}: {text}");
        text
    }
}

/// The official Go client keeps leases alive while the test repeatedly kills or pauses the leader.
/// The client renews a lease after a third of its TTL of ten seconds, and must get a response
/// before the TTL is over. The client would lose a lease if a deposed leader ended the stream with
/// an error, or if a follower kept waiting for a paused leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_go_client_loses_no_lease_with_its_leader() {
    const LEADER_PAUSE: Duration = Duration::from_secs(5);
    const PAUSE: Duration = Duration::from_secs(2);
    let mut cluster = Plan::new(Kind::Sternpost, SIZE).without_fsync().start();
    cluster.wait_leader().await;
    let keep_alive = GoKeepAlive::start(&cluster, 120);
    let until = Instant::now() + Duration::from_secs(12);
    let mut faults = 0;
    while Instant::now() < until {
        let leader = cluster.wait_leader().await;
        cluster.pause(leader);
        sleep(LEADER_PAUSE).await;
        cluster.resume(leader);
        sleep(PAUSE).await;
        let leader = cluster.wait_leader().await;
        cluster.kill(leader);
        sleep(PAUSE).await;
        cluster.start(leader);
        sleep(PAUSE).await;
        faults += 2;
    }
    let lost = keep_alive.end();
    println!("{faults} leaders paused or killed; lost: {lost:?}");
    assert!(lost.is_empty(), "lost:\n{lost}");
}
