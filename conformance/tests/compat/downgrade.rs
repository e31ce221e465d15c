//! Downgrades are validated, enabled and cancelled as in etcd, on one member and on three.

use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

/// Time limit for a version change to take effect. etcd's leader checks versions every four
/// seconds.
const LIMIT: Duration = Duration::from_secs(60);

/// Sends a series of downgrade requests. Returns their responses, and the downgrade status at two
/// points in the series.
async fn transcript(clients: &[Client]) -> Vec<String> {
    let mut responses = Vec::new();
    wait_versions(clients, "3.7.0").await;
    for (action, version) in [
        (0, "3.6"),
        (0, "3.6.0"),
        (0, "3.7"),
        (0, "3.5"),
        (0, "4.6"),
        (0, "x"),
        (0, ""),
        (2, ""),
        (7, "3.6"),
        (1, "3.5"),
        (1, "3.6"),
    ] {
        responses.push(send_downgrade(clients, action, version).await);
    }
    wait_versions(clients, "3.6.0").await;
    responses.push(format!("{:?}", status(&clients[0]).await.downgrade_info));
    for (action, version) in [(0, "3.6"), (0, "3.5"), (1, "3.5"), (2, ""), (2, "")] {
        responses.push(send_downgrade(clients, action, version).await);
    }
    wait_versions(clients, "3.7.0").await;
    responses.push(format!("{:?}", status(&clients[0]).await.downgrade_info));
    responses
}

/// Sends one downgrade request and returns the response. Any member accepts these requests, so they
/// are spread over the members.
async fn send_downgrade(clients: &[Client], action: i32, version: &str) -> String {
    let member = version.len() % clients.len();
    let request = pb::DowngradeRequest {
        action,
        version: version.to_owned(),
    };
    let mut maintenance = clients[member].maintenance.clone();
    let answer = match maintenance.downgrade(request).await {
        Ok(answer) => answer.into_inner().version,
        Err(status) => format!("{:?} {}", status.code(), status.message()),
    };
    format!("{action} {version:?}: {answer}")
}

async fn status(client: &Client) -> pb::StatusResponse {
    let answer = client
        .maintenance
        .clone()
        .status(pb::StatusRequest {})
        .await;
    answer.expect("it has a status").into_inner()
}

/// Waits until the storage version of every member is `version`. The storage version follows the
/// cluster version.
async fn wait_versions(clients: &[Client], version: &str) {
    for client in clients {
        let what = format!("version {version}");
        wait::until_async(&what, LIMIT, || async {
            (status(client).await.storage_version == version).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn downgrade_on_one_member_matches_etcd() {
    let mut transcripts = Vec::new();
    for kind in [Kind::Etcd, Kind::Sternpost] {
        let target = Plan::new(kind).without_fsync().start();
        transcripts.push(transcript(&[target.client().await]).await);
    }
    assert_eq!(transcripts[0], transcripts[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn downgrade_on_three_members_matches_etcd() {
    let mut transcripts = Vec::new();
    for kind in [Kind::Etcd, Kind::Sternpost] {
        let cluster = cluster::Plan::new(kind, 3).without_fsync().start();
        let clients = [0, 1, 2].map(|nth| cluster.client(nth));
        transcripts.push(transcript(&clients).await);
    }
    assert_eq!(transcripts[0], transcripts[1]);
}
