//! Tests clusters with missing members. Compares with etcd how they fail without a quorum, how they
//! recover, and how long they take to replace a dead leader. Also tests the simulated network that
//! other suites use.

use pb::watch_request::RequestUnion;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::failover::FailoverTimes;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan};
use sternpost_conformance::environment::{Condition, Environment};
use sternpost_conformance::network::{Network, links::Rule};
use sternpost_conformance::port::ReservedPort;
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_conformance::work::fill::fill;
use sternpost_conformance::{http, seed, size};
use sternpost_proto::etcdserverpb as pb;
use tokio_stream::StreamExt as _;
use tonic::{Request, Status, Streaming};

/// The seed from which the first test draws its environment (the operating conditions of its
/// servers). The following tests use the next seeds.
const SEED: u64 = 21;
/// Chance decides the failover times of fewer rounds.
const COMPARED_ROUNDS_MIN: u64 = 20;
/// How much slower than etcd a failover may be, to allow for scheduling noise.
const MARGIN: Duration = Duration::from_millis(100);
/// Client timeout. A member without a quorum rejects writes after five seconds and two election
/// timeouts, but doesn't reject reads.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(9);
/// How long a member without a quorum may take to reject requests, and how long a cluster may take
/// to react to a fault or a restart. Both limits allow for a busy machine.
const REFUSED_WITHIN: Duration = Duration::from_secs(15);
const HEALED_WITHIN: Duration = Duration::from_secs(30);
/// etcd accepts membership changes once all members have been connected for this long.
const STEADY_AFTER: Duration = Duration::from_secs(5);
/// The time limit for a new learner's promotion.
const VOTES_WITHIN: Duration = Duration::from_secs(300);

/// Kills the leaders of an etcd cluster and a Sternpost cluster in turn. Only the full size has
/// enough rounds to compare the times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn failover_is_as_fast_as_etcds() {
    let rounds = size(3, COMPARED_ROUNDS_MIN);
    let environment = environment(0);
    let start = |kind| Plan::new(kind, 3).inside(&environment).start();
    let mut sides =
        [Kind::Etcd, Kind::Sternpost].map(|kind| (start(kind), FailoverTimes::default()));
    for _ in 0..rounds {
        for (cluster, gaps) in &mut sides {
            gaps.kill_the_leader(cluster).await;
        }
    }
    for (cluster, gaps) in &sides {
        println!("{}: {gaps}", cluster.name());
    }
    let [(_, etcd), (_, ours)] = &sides;
    if rounds >= COMPARED_ROUNDS_MIN {
        assert!(ours.median() <= etcd.median() + MARGIN, "median");
        assert!(ours.longest() <= etcd.longest() + MARGIN, "maximum");
    }
}

/// A member without a quorum returns the same errors as etcd, still serves serializable reads, and
/// recovers without intervention when the other members return.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_without_a_quorum_match_etcd() {
    let mut differences = Vec::new();
    // Run without background readers. On etcd, the test's linearizable read would first have to
    // wait until a background reader's pending read timed out.
    let environment = environment(1).without(Condition::NeverReads);
    let environment = environment.without(Condition::ListsAll);
    for leads in [true, false] {
        let start = |kind| Plan::new(kind, 3).inside(&environment).start();
        let (mut ours, mut etcd) = (start(Kind::Sternpost), start(Kind::Etcd));
        let (ours, etcd) = tokio::join!(
            responses_without_quorum(&mut ours, leads),
            responses_without_quorum(&mut etcd, leads)
        );
        let pairs = ours.into_iter().zip(etcd);
        let pairs = pairs.filter(|(ours, etcd)| ours != etcd);
        differences
            .extend(pairs.map(|(ours, etcd)| format!("leader={leads}: {ours}; etcd: {etcd}")));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Kills all members but one, and returns the survivor's response to each kind of request.
async fn responses_without_quorum(cluster: &mut Cluster, leads: bool) -> Vec<String> {
    let leader = cluster.wait_leader().await;
    let left = if leads { leader } else { (leader + 1) % 3 };
    put(&cluster.client(left), "before")
        .await
        .expect("a quorum is there");
    let stream = watch_requiring_leader(&cluster.client(left)).await;
    for nth in (0..3).filter(|nth| *nth != left) {
        cluster.kill(nth);
    }
    let client = cluster.client(left);
    // Until the member notices that it has no leader, it treats its peers as slow and returns
    // different errors.
    wait::until_async("the member reports no leader", HEALED_WITHIN, || async {
        let status = cluster.status(left).await?;
        (status.leader == 0).then_some(())
    })
    .await;
    let mut outcome = refusals(client.clone()).await;
    outcome.push(format!(
        "a stream that requires a leader: {}",
        close_reason(stream).await
    ));
    let local = pb::RangeRequest {
        key: "k".into(),
        serializable: true,
        ..Default::default()
    };
    let local = client.kv.clone().range(local).await;
    let local = local.expect("it needs no quorum").into_inner();
    outcome.push(format!("a serializable read: {:?}", local.kvs[0].value));
    for nth in (0..3).filter(|nth| *nth != left) {
        cluster.spawn(nth);
    }
    wait::until_async("a write without intervention", HEALED_WITHIN, || async {
        put(&client, "after").await.ok()
    })
    .await;
    cluster.wait_healthy_all();
    cluster.wait_equal().await;
    outcome
}

/// A watch that the server must close when there is no leader.
async fn watch_requiring_leader(client: &Client) -> Streaming<pb::WatchResponse> {
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        })),
    };
    let requests = tokio_stream::iter([create]).chain(tokio_stream::pending());
    let mut request = Request::new(requests);
    request
        .metadata_mut()
        .insert("hasleader", "true".parse().expect("it is ASCII"));
    let answers = client.watch.clone().watch(request).await;
    let mut answers = answers.expect("there is a leader").into_inner();
    let created = answers.message().await.expect("the watch is made");
    assert!(created.is_some_and(|answer| answer.created));
    answers
}

/// Waits for the server to close a stream, and describes how the stream ended.
async fn close_reason(mut stream: Streaming<pb::WatchResponse>) -> String {
    let end = async {
        loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return "without an error".to_owned(),
                Err(status) => return format!("{:?} {}", status.code(), status.message()),
            }
        }
    };
    let timed = tokio::time::timeout(HEALED_WITHIN, end).await;
    timed.unwrap_or_else(|_| "not at all".to_owned())
}

/// The responses to concurrent requests that need a quorum.
async fn refusals(client: Client) -> Vec<String> {
    let begun = Instant::now();
    let range = |key: &str| {
        let mut kv = client.kv.clone();
        let request = pb::RangeRequest {
            key: key.to_owned().into(),
            ..Default::default()
        };
        async move { kv.range(timed(request)).await.map(|_| ()) }
    };
    let (mut kv, mut lease) = (client.kv.clone(), client.lease.clone());
    let (mut other, mut maintenance) = (client.kv.clone(), client.maintenance.clone());
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 77 };
    let compaction = pb::CompactionRequest {
        revision: 1,
        physical: false,
    };
    let transfer = pb::MoveLeaderRequest { target_id: 1 };
    let (put, read, granted, compacted, moved, watched) = tokio::join!(
        put(&client, "alone"),
        range("k"),
        async { lease.lease_grant(timed(grant)).await.map(|_| ()) },
        async { kv.compact(timed(compaction)).await.map(|_| ()) },
        async { maintenance.move_leader(timed(transfer)).await.map(|_| ()) },
        async {
            let mut request = timed(pb::RangeRequest::default());
            request
                .metadata_mut()
                .insert("hasleader", "true".parse().expect("it is ASCII"));
            other.range(request).await.map(|_| ())
        },
    );
    assert!(begun.elapsed() < REFUSED_WITHIN, "{:?}", begun.elapsed());
    let all = [
        ("put", put),
        ("linearizable read", read),
        ("lease grant", granted),
        ("compaction", compacted),
        ("leadership transfer", moved),
        ("read that requires a leader", watched),
    ];
    let text = |(what, answer): (&str, Result<(), Status>)| match answer {
        Ok(()) => format!("{what}: done"),
        Err(status) => format!("{what}: {:?} {}", status.code(), status.message()),
    };
    all.into_iter().map(text).collect()
}

async fn put(client: &Client, value: &str) -> Result<(), Status> {
    let request = pb::PutRequest {
        key: "k".into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    client.kv.clone().put(timed(request)).await.map(|_| ())
}

/// A member whose data was lost has forgotten its votes, so it must not rejoin under its old ID. It
/// exits with an error, and works again once it has been removed from the cluster and added back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_data_is_refused_until_it_is_added_again() {
    // etcd only shows the expected behaviour. In a hard environment, it may take minutes to rejoin.
    let sides = [
        (Kind::Sternpost, environment(2)),
        (Kind::Etcd, Environment::default()),
    ];
    for (kind, environment) in sides.into_iter().take(size(1, 2)) {
        let mut cluster = Plan::new(kind, 3).inside(&environment).start();
        let leader = cluster.wait_leader().await;
        let lost = (leader + 1) % 3;
        put(&cluster.client(leader), "there")
            .await
            .expect("all are there");
        let id = cluster.id(lost).await;
        cluster.kill(lost);
        cluster.empty(lost);
        cluster.spawn(lost);
        let (status, last) = cluster.wait_end(lost);
        assert!(!status.success(), "{kind:?}: {status}: {last}");
        let log = cluster.member(lost).log_text();
        assert!(
            log.contains("has already been bootstrapped"),
            "{kind:?}: {last}"
        );
        cluster.replace(lost, id).await;
        cluster.wait_healthy(lost);
        assert_ne!(cluster.id(lost).await, id, "a removed id never comes back");
        let digest = cluster.wait_equal().await;
        assert_eq!(digest.revision, 2, "{kind:?}");
    }
}

/// Deletes a member's data as an operator would if the log and the state are on separate volumes.
/// The volumes still contain `lost+found` and other files.
fn wipe(cluster: &mut Cluster, nth: usize) {
    cluster.kill(nth);
    cluster.empty(nth);
    for volume in ["wal", "state"] {
        let volume = cluster.member(nth).data_dir().join("member").join(volume);
        let made = std::fs::create_dir_all(volume.join("lost+found"));
        made.expect("the directory is writable");
        std::fs::write(volume.join("spare.log"), "left over").expect("the directory is writable");
    }
}

/// Asserts that the member exits with the error that it has already been bootstrapped.
fn is_refused(cluster: &mut Cluster, nth: usize) {
    let (status, last) = cluster.wait_end(nth);
    assert!(!status.success(), "{status}: {last}");
    assert!(last.contains("has already been bootstrapped"), "{last}");
}

/// The wiped volumes of a member still contain stray files. The member must not mistake them for
/// existing data: it has forgotten its votes, so letting it rejoin could lose an acknowledged
/// write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_volume_with_stray_files_counts_as_empty() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).start();
    let lost = (cluster.wait_leader().await + 1) % 3;
    wipe(&mut cluster, lost);
    cluster.spawn(lost);
    is_refused(&mut cluster, lost);
    cluster.prepare_rejoin(lost).await;
    cluster.spawn(lost);
    is_refused(&mut cluster, lost);
}

/// One member is stopped while the two others acknowledge a write. Then one of those two is killed,
/// and the other is wiped. The wiped member can start, because no peer is running to tell it that
/// it was already bootstrapped. Together with the stopped member it would form a quorum that lacks
/// the write, so the wiped member must not vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_wiped_while_its_peers_are_down_does_not_vote() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).start();
    let leader = cluster.wait_leader().await;
    let (away, wiped) = ((leader + 1) % 3, (leader + 2) % 3);
    put(&cluster.client(leader), "old")
        .await
        .expect("all are there");
    cluster.wait_equal().await;
    cluster.stop(away);
    put(&cluster.client(leader), "new")
        .await
        .expect("two are enough");
    cluster.kill(leader);
    wipe(&mut cluster, wiped);
    cluster.spawn(wiped);
    // The log also contains the member's first start, so wait for this message to appear twice.
    let opened = || {
        cluster
            .member(wiped)
            .log_text()
            .matches("opened raft log and state machine")
            .count()
    };
    wait::until("the wiped member has started", HEALED_WITHIN, || {
        (opened() == 2).then_some(())
    });
    cluster.spawn(away);
    is_refused(&mut cluster, wiped);
    // The wiped member is also refused after a restart, now that a peer is running.
    cluster.spawn(wiped);
    is_refused(&mut cluster, wiped);
    cluster.start(leader);
    cluster.wait_healthy(away);
    let get = pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    let read = cluster.client(away).kv.range(timed(get)).await;
    let kvs = read.expect("two are enough").into_inner().kvs;
    assert_eq!(kvs[0].value, "new");
}

fn timed<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(REQUEST_TIMEOUT);
    request
}

/// A learner is promoted automatically once it has caught up. The store has keys of 1 KiB, from more
/// writes than the raft log retains.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn a_learner_is_promoted_automatically() {
    let keys = size(20_000, 1_000_000);
    let plan = Plan::new(Kind::Sternpost, 1).flag("--sternpost-promote-learners");
    let plan = plan.flag("--quota-backend-bytes=17179869184");
    let mut cluster = plan.inside(&environment(3)).start();
    fill(&cluster, 0, keys, keys).await;
    let mut client = cluster.client(0).cluster.clone();
    let add = pb::MemberAddRequest {
        peer_ur_ls: vec![cluster.urls(1).0],
        is_learner: true,
    };
    let added = client
        .member_add(add)
        .await
        .expect("one learner is allowed");
    let id = added
        .into_inner()
        .member
        .expect("the response has the member")
        .id;
    let learner = cluster.join().await;
    cluster.spawn(learner);
    let begun = Instant::now();
    let outcome = client.member_promote(pb::MemberPromoteRequest { id }).await;
    println!(
        "immediate promotion: {:?}",
        outcome.map_err(|status| status.message().to_owned())
    );
    wait::until_async("the promotion", VOTES_WITHIN, || {
        let mut client = client.clone();
        async move {
            let members = client.member_list(pb::MemberListRequest { linearizable: true });
            let members = members.await.ok()?.into_inner().members;
            let votes = |member: &pb::Member| member.id == id && !member.is_learner;
            members.iter().any(votes).then_some(())
        }
    })
    .await;
    println!("promoted after {:.1?}", begun.elapsed());
    put(&cluster.client(learner), "by both")
        .await
        .expect("two are a quorum of two");
    cluster.wait_equal().await;
}

/// How a script learns that a new member has started.
#[derive(Clone, Copy, Debug)]
enum Sign {
    Health,
    OnMetricsUrl(&'static str),
    MemberList,
}

/// Adds a voter, starts it, and waits for the sign.
async fn grow(cluster: &mut Cluster, nth: usize, sign: Sign) {
    let addition = pb::MemberAddRequest {
        peer_ur_ls: vec![cluster.urls(nth).0],
        is_learner: false,
    };
    let added = cluster.client(0).cluster.member_add(addition).await;
    added.expect("all members run");
    cluster.join().await;
    let port = ReservedPort::on("127.0.0.1");
    let metrics_url = format!("http://{}", port.endpoint()).into();
    cluster.set_environment(nth, vec![("ETCD_LISTEN_METRICS_URLS".into(), metrics_url)]);
    cluster.spawn(nth);
    let is_shown = || async {
        match sign {
            Sign::Health => cluster.member(nth).is_healthy(),
            Sign::OnMetricsUrl(page) => {
                http::get(&port.endpoint(), page).is_ok_and(|it| it.status == 200)
            }
            Sign::MemberList => {
                let request = pb::MemberListRequest { linearizable: true };
                let list = cluster.client(0).cluster.member_list(request).await;
                list.is_ok_and(|it| it.get_ref().members.iter().all(|it| !it.name.is_empty()))
            }
        }
    };
    wait::until_async(&format!("{sign:?}"), VOTES_WITHIN, || async {
        is_shown().await.then_some(())
    })
    .await;
}

/// A script that grows a restored cluster relies on each new member as soon as that has started.
async fn added_voters_vote_once_they_show(sign: Sign) {
    for &kind in size(&[Kind::Sternpost][..], &[Kind::Sternpost, Kind::Etcd]) {
        let plan = Plan::new(kind, 1).flag("--strict-reconfig-check=false");
        let mut cluster = plan.without_fsync().start();
        for nth in 1..3 {
            grow(&mut cluster, nth, sign).await;
        }
        cluster.kill(0);
        wait::until_async("the added members serve", HEALED_WITHIN, || async {
            put(&cluster.client(1), "without the first").await.ok()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_voters_vote_once_they_are_healthy() {
    added_voters_vote_once_they_show(Sign::Health).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_voters_vote_once_their_metrics_url_is_healthy() {
    for page in ["/health", "/readyz"] {
        added_voters_vote_once_they_show(Sign::OnMetricsUrl(page)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_voters_vote_once_they_are_listed_as_started() {
    added_voters_vote_once_they_show(Sign::MemberList).await;
}

/// etcd accepts a membership change once all members have been connected for five seconds. Scripts
/// therefore wait that long and don't retry. The change must succeed five seconds after a cluster
/// start, and five seconds after the restart of a member. The leader probes its peers regularly,
/// but the results can be two seconds old. A leader that relied only on those results would refuse
/// the change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_five_seconds_after_a_start() {
    for &kind in size(&[Kind::Sternpost][..], &[Kind::Sternpost, Kind::Etcd]) {
        let mut cluster = Plan::new(kind, 3).without_fsync().start();
        tokio::time::sleep(STEADY_AFTER).await;
        let follower = cluster.follower().await;
        let leader = cluster.wait_leader().await;
        let mut client = cluster.client(leader).cluster;
        let learner = pb::MemberAddRequest {
            peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()],
            is_learner: true,
        };
        let added = client
            .member_add(learner)
            .await
            .expect("all members are connected");
        let id = added
            .into_inner()
            .member
            .expect("the response has the member")
            .id;
        let removal = pb::MemberRemoveRequest { id };
        client
            .member_remove(removal)
            .await
            .expect("a learner can be removed");

        let id = cluster.id(follower).await;
        cluster.kill(follower);
        cluster.start(follower);
        tokio::time::sleep(STEADY_AFTER).await;
        let removal = pb::MemberRemoveRequest { id };
        let removed = client.member_remove(removal).await;
        removed
            .unwrap_or_else(|status| panic!("{kind:?}: all members are connected again: {status}"));
        let again = pb::MemberAddRequest {
            peer_ur_ls: vec![cluster.urls(follower).0],
            is_learner: false,
        };
        client.member_add(again).await.expect("two are a quorum");
    }
}

/// Other suites rely on the simulated network to block one direction of a link. This test drops the
/// leader's outgoing messages, and the cluster must elect another leader.
#[test]
fn a_leader_whose_messages_are_dropped_is_replaced() {
    let environment = environment(4);
    let tested = Network::run(environment.protocol(), 3, 1, |network| {
        let plan = Plan::new(Kind::Sternpost, 3).without_fsync();
        let plan = plan.inside(&environment);
        let cluster = plan.on(&Addresses::Network(network.clone())).start();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
        runtime.block_on(async {
            let leader = cluster.wait_leader().await;
            let from = host(leader);
            for to in (1..=3).filter(|to| *to != from) {
                network.links().set(from, to, Rule::CUT);
            }
            let next = (leader + 1) % 3;
            wait::until_async("another leader", HEALED_WITHIN, || async {
                let status = cluster.status(next).await?;
                let old = cluster.status(leader).await?.header?.member_id;
                (status.leader != 0 && status.leader != old).then_some(())
            })
            .await;
            put(&cluster.client(next), "without it")
                .await
                .expect("two are a quorum");
            network.links().heal();
            cluster.wait_leader().await;
            cluster.wait_equal().await;
        });
    });
    if let Err(why) = tested {
        Network::missing(&why);
    }
}

fn environment(test: u64) -> Environment {
    Environment::of_run(seed(SEED + test))
}

fn host(nth: usize) -> u8 {
    u8::try_from(nth + 1).expect("members are few")
}
