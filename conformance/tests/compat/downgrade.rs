//! Downgrades are validated, enabled and cancelled as in etcd, on one member and on three.

use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::{command, http, snapshots, wait};
use sternpost_proto::etcdserverpb as pb;

/// Time limit for a version change to take effect. etcd's leader checks versions every four
/// seconds.
const LIMIT: Duration = Duration::from_secs(60);

/// Sends a series of downgrade requests. Returns their responses, and the downgrade status at two
/// points in the series.
async fn transcript(clients: &[Client], endpoints: &[&str]) -> Vec<String> {
    let mut responses = Vec::new();
    wait_versions(endpoints, "3.7.0");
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
    wait_versions(endpoints, "3.6.0");
    responses.push(format!("{:?}", status(&clients[0]).await.downgrade_info));
    for (action, version) in [(0, "3.6"), (0, "3.5"), (1, "3.5"), (2, ""), (2, "")] {
        responses.push(send_downgrade(clients, action, version).await);
    }
    wait_versions(endpoints, "3.7.0");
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

/// Waits until every member reports the cluster version `version`.
fn wait_versions(endpoints: &[&str], version: &str) {
    let expected = format!(r#""etcdcluster":"{version}""#);
    for endpoint in endpoints {
        wait::until(&expected, LIMIT, || {
            let page = http::get(endpoint, "/version").ok()?;
            page.body.contains(&expected).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn downgrade_on_one_member_matches_etcd() {
    let mut transcripts = Vec::new();
    for kind in [Kind::Etcd, Kind::Sternpost] {
        let target = Plan::new(kind).without_fsync().start();
        transcripts.push(transcript(&[target.client().await], &[target.endpoint()]).await);
    }
    assert_eq!(transcripts[0], transcripts[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn downgrade_on_three_members_matches_etcd() {
    let mut transcripts = Vec::new();
    for kind in [Kind::Etcd, Kind::Sternpost] {
        let cluster = cluster::Plan::new(kind, 3).without_fsync().start();
        let clients = [0, 1, 2].map(|nth| cluster.client(nth));
        let endpoints = [0, 1, 2].map(|nth| cluster.endpoint(nth));
        transcripts.push(transcript(&clients, &endpoints).await);
    }
    assert_eq!(transcripts[0], transcripts[1]);
}

/// etcd's procedure starts the older etcd on a member's files once they have its storage version.
#[tokio::test(flavor = "multi_thread")]
async fn only_snapshots_get_the_version_of_a_downgrade() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let (clients, endpoints) = ([target.client().await], [target.endpoint()]);
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    wait_versions(&endpoints, "3.7.0");
    for (action, version) in [(1, "3.6.0"), (2, "3.7.0")] {
        send_downgrade(&clients, action, version).await;
        let file = dir.path().join(version);
        snapshots::save(target.endpoint(), &file);
        let words = ["snapshot", "status", &file.display().to_string(), "-wjson"];
        let saved = command::answer(Kind::Etcd, &words);
        assert!(
            saved.contains(&format!(r#""version":"{version}""#)),
            "{saved}"
        );
        wait_versions(&endpoints, version);
        assert_eq!(status(&clients[0]).await.storage_version, "3.7.0");
        assert!(target.get("/version").body.contains(r#""storage":"3.7.0""#));
    }
}
