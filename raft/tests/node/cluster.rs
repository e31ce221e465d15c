//! Tests a cluster of real members: elections, replication, forwarded commands, linearizable reads
//! on every member, and partitions.

use crate::harness::{self, Cluster, ELECTION, command, put, value_of};
use parking_lot::Mutex;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use sternpost_proto::{
    etcdserverpb::AuthUserGrantRoleRequest,
    internal::{
        AuthChange, Login, MembersRequest, UserAdd, VoteRequest, auth_change::Change, command::Verb,
    },
};
use sternpost_raft::{
    ProposeError, ReadIndexError, TransferError,
    peer::{Caller, GrpcTransport, PeerError, Transport as _},
};

/// A timeout so long that it only expires if the machine stalls.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, what)
        .await
        .expect("the step finishes in time")
}

#[tokio::test]
async fn every_member_serves_reads_and_writes() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    for member in cluster.ids() {
        let key = format!("from-{member}");
        let proposed = cluster.node(member).propose(put(member, &key, "v"));
        let applied = with_timeout(proposed).await.unwrap();
        assert!(applied.response.is_ok());
        // The member that proposed the put has applied it.
        assert_eq!(value_of(cluster.node(member), &key), Some(("v".into(), 1)));
        for reader in cluster.ids() {
            with_timeout(cluster.node(reader).read_index())
                .await
                .unwrap();
            assert_eq!(value_of(cluster.node(reader), &key), Some(("v".into(), 1)));
        }
    }
    with_timeout(cluster.agree()).await;
    cluster.stop_all().await;
}

#[tokio::test]
async fn concurrent_commands_from_all_members_are_applied_once() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let proposals = cluster.ids().flat_map(|member| {
        let node = cluster.node(member).clone();
        (0..2000).map(move |number| {
            let (node, key) = (node.clone(), format!("{member}/{number}"));
            async move { node.propose(put(member, &key, "v")).await.map(|_| ()) }
        })
    });
    let outcomes = with_timeout(futures_util::future::join_all(proposals)).await;
    assert!(outcomes.iter().all(Result::is_ok));
    for member in cluster.ids() {
        for number in 0..2000 {
            let found = value_of(cluster.node(member), &format!("{member}/{number}"));
            assert_eq!(found, Some(("v".into(), 1)));
        }
    }
    with_timeout(cluster.agree()).await;
    cluster.stop_all().await;
}

/// Each member passes an applied login to its listener, so a token that one member issues is valid
/// on all others.
#[tokio::test]
async fn every_member_reports_an_applied_login() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let logins: Vec<_> = cluster
        .ids()
        .map(|member| {
            let logins = Arc::new(Mutex::new(Vec::new()));
            let own = logins.clone();
            let feed = cluster.node(member).feed();
            feed.on_login(move |index, login| own.lock().push((index, login.user.clone())));
            logins
        })
        .collect();
    let change = |change| {
        Verb::Auth(AuthChange {
            change: Some(change),
        })
    };
    let user = "root".to_owned();
    let added = change(Change::UserAdd(UserAdd {
        name: user.clone(),
        ..Default::default()
    }));
    let added = with_timeout(cluster.node(1).propose(command(1, added)))
        .await
        .unwrap();
    let granted = change(Change::UserGrantRole(AuthUserGrantRoleRequest {
        user: user.clone(),
        role: user.clone(),
    }));
    for verb in [granted, change(Change::Enabled(true))] {
        with_timeout(cluster.node(1).propose(command(1, verb)))
            .await
            .unwrap();
    }
    let login = Verb::Login(Login {
        user: user.clone(),
        password_index: added.mark.index,
        ..Default::default()
    });
    let applied = with_timeout(cluster.node(2).propose(command(2, login)))
        .await
        .unwrap();
    for member in cluster.ids() {
        with_timeout(cluster.node(member).read_index())
            .await
            .unwrap();
        let logins = logins[member as usize - 1].lock();
        assert_eq!(*logins, [(applied.mark.index, user.clone())]);
    }
    with_timeout(cluster.agree()).await;
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_member_that_was_away_catches_up() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let leader = with_timeout(cluster.leader()).await;
    let away = cluster.follower(leader);
    cluster.stop(away).await;
    let leader = with_timeout(cluster.leader()).await;
    for number in 0..500 {
        let proposed = cluster
            .node(leader)
            .propose(put(leader, &number.to_string(), "v"));
        with_timeout(proposed).await.unwrap();
    }
    cluster.restart(away).await;
    with_timeout(cluster.agree()).await;
    with_timeout(cluster.node(away).read_index()).await.unwrap();
    assert_eq!(value_of(cluster.node(away), "499"), Some(("v".into(), 1)));
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_lost_leader_is_replaced_and_comes_back() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let leader = with_timeout(cluster.leader()).await;
    with_timeout(cluster.node(leader).propose(put(leader, "before", "v")))
        .await
        .unwrap();
    let follower = cluster.follower(leader);
    cluster.kill(leader).await;
    // A command that is proposed while there is no leader waits for the next leader.
    let proposed = cluster
        .node(follower)
        .propose(put(follower, "between", "v"));
    with_timeout(proposed).await.unwrap();
    let next = with_timeout(cluster.leader_other_than(leader)).await;
    assert_ne!(next, leader);
    cluster.links.heal();
    cluster.restart(leader).await;
    with_timeout(cluster.agree()).await;
    for key in ["before", "between"] {
        assert_eq!(value_of(cluster.node(leader), key), Some(("v".into(), 1)));
    }
    cluster.stop_all().await;
}

#[tokio::test]
async fn an_isolated_leader_reports_no_leader_and_loses_no_acknowledged_write() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let leader = with_timeout(cluster.leader()).await;
    let follower = cluster.follower(leader);
    cluster.links.isolate(leader);
    // The old leader appends this command but never commits it, so the outcome is unknown.
    let node = cluster.node(leader).clone();
    let lost = tokio::spawn(async move { node.propose(put(leader, "lost", "v")).await });
    let none = |leadership: &sternpost_raft::Leadership| leadership.leader.is_none();
    let begun = Instant::now();
    with_timeout(cluster.node(leader).leadership().wait_for(none))
        .await
        .unwrap();
    assert!(begun.elapsed() < 5 * ELECTION, "{:?}", begun.elapsed());
    let read = with_timeout(cluster.node(leader).read_index()).await;
    assert!(matches!(
        read,
        Err(ReadIndexError::NoLeader | ReadIndexError::TimedOut)
    ));
    let proposed = cluster.node(follower).propose(put(follower, "kept", "v"));
    with_timeout(proposed).await.unwrap();
    cluster.links.heal();
    with_timeout(cluster.agree()).await;
    let outcome = with_timeout(lost).await.unwrap();
    let applied = value_of(cluster.node(follower), "lost").is_some();
    match outcome {
        Ok(_) => assert!(applied),
        Err(error) => assert!(error == ProposeError::OutcomeUnknown, "{error}"),
    }
    assert_eq!(
        value_of(cluster.node(leader), "kept"),
        Some(("v".into(), 1))
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn forwarded_commands_are_applied_exactly_once_across_leader_changes() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    for round in 0..3 {
        let leader = with_timeout(cluster.leader()).await;
        let (follower, links) = (cluster.follower(leader), cluster.links.clone());
        let node = cluster.node(follower).clone();
        let proposals = (0..1000).map(|number| {
            let (node, key) = (node.clone(), format!("{round}/{number}"));
            async move { node.propose(put(follower, &key, "v")).await.map(|_| ()) }
        });
        let cut = async {
            // Isolate the leader at some point between the first proposal and the last.
            tokio::task::yield_now().await;
            links.isolate(leader);
            cluster.leader_other_than(leader).await;
            links.heal();
        };
        let proposing = futures_util::future::join_all(proposals);
        let (outcomes, ()) = with_timeout(futures_util::future::join(proposing, cut)).await;
        for (number, outcome) in outcomes.into_iter().enumerate() {
            assert_eq!(outcome, Ok(()), "{round}/{number}");
            let found = value_of(cluster.node(follower), &format!("{round}/{number}"));
            assert_eq!(found, Some(("v".into(), 1)), "{round}/{number}");
        }
        with_timeout(cluster.agree()).await;
    }
    cluster.stop_all().await;
}

#[tokio::test]
async fn leadership_is_transferred_on_request_and_at_shutdown() {
    let mut cluster = with_timeout(Cluster::start(3)).await;
    let leader = with_timeout(cluster.leader()).await;
    let follower = cluster.follower(leader);
    let transfer = |from: u64, to: u64| {
        let node = cluster.node(from).clone();
        async move { with_timeout(node.transfer_leader(to)).await }
    };
    assert_eq!(
        transfer(follower, leader).await,
        Err(TransferError::NotLeader)
    );
    assert_eq!(transfer(leader, 99).await, Err(TransferError::NotVoter));
    assert_eq!(transfer(leader, leader).await, Ok(()));
    let progress = cluster.node(leader).progress();
    assert_eq!(progress.members.len(), 2);
    assert!(progress.members.values().all(|member| member.is_voter));
    assert!(cluster.node(follower).progress().members.is_empty());
    assert_eq!(transfer(leader, follower).await, Ok(()));
    assert_eq!(
        with_timeout(cluster.leader_other_than(leader)).await,
        follower
    );
    let before = cluster.node(follower).term();
    assert!(with_timeout(cluster.node(follower).confirm_hold(before)).await);
    assert!(!with_timeout(cluster.node(leader).confirm_hold(before - 1)).await);
    cluster.stop(follower).await;
    let next = with_timeout(cluster.leader_other_than(follower)).await;
    assert_eq!(
        cluster.node(next).term(),
        before + 1,
        "the transfer takes exactly one election"
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn calls_with_a_wrong_cluster_member_or_protocol_are_refused() {
    let mut cluster = with_timeout(Cluster::start(1)).await;
    let call = |caller: Caller| {
        let route = cluster.route(1, caller);
        async move {
            let channel = GrpcTransport::plain(ELECTION).channel(route);
            let vote = channel.vote(VoteRequest::default());
            let (vote, members) = (
                vote.await.unwrap_err(),
                channel.members(MembersRequest::default()),
            );
            (vote, members.await)
        }
    };
    let refusal = |error: PeerError| match error {
        PeerError::Refused(text) | PeerError::OtherCluster(text) => text,
        other => panic!("{other}"),
    };
    let known = Caller::new(harness::CLUSTER, 2, 1);
    let (vote, members) = with_timeout(call(known)).await;
    assert_eq!(refusal(vote), "not the caller's own vote");
    let members = members.unwrap();
    assert_eq!(members.members[0].node.as_ref().unwrap().name, "member-1");
    assert_eq!((members.cluster_id, members.leader), (harness::CLUSTER, 1));
    // A caller that does not know its cluster ID yet may only ask for the member list.
    let (vote, members) = with_timeout(call(Caller::new(0, 2, 0))).await;
    assert!(refusal(vote).starts_with("cluster ID mismatch"));
    assert!(members.is_ok());
    let (vote, members) = with_timeout(call(Caller::new(8, 2, 1))).await;
    assert!(matches!(vote, PeerError::OtherCluster(_)));
    assert!(refusal(vote).starts_with("cluster ID mismatch"));
    assert!(refusal(members.unwrap_err()).starts_with("cluster ID mismatch"));
    let (vote, _) = with_timeout(call(Caller::new(harness::CLUSTER, 2, 3))).await;
    assert!(refusal(vote).starts_with("the call is for member 3"));
    let newer = Caller {
        protocol: 2,
        ..known
    };
    let (vote, members) = with_timeout(call(newer)).await;
    assert!(refusal(vote).starts_with("protocol 2"));
    assert!(members.is_err());
    cluster.stop_all().await;
}

/// The first URL leads to another member, as a stale DNS record would.
#[tokio::test]
async fn a_channel_skips_the_url_of_another_member() {
    let mut cluster = with_timeout(Cluster::start(2)).await;
    let caller = Caller::new(harness::CLUSTER, 3, 2);
    let mut route = cluster.route(1, caller);
    route.urls.extend(cluster.route(2, caller).urls);
    let channel = GrpcTransport::plain(ELECTION).channel(route);
    with_timeout(channel.members(MembersRequest::default()))
        .await
        .unwrap();
    cluster.stop_all().await;
}
