//! A light load on three members that never repeats a key, connection, watch, lease or user. The live
//! data keeps its size.

use crate::client::Client;
use crate::cluster::Cluster;
use bytes::Bytes;
use rand::Rng as _;
use std::time::Duration;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use tokio::task::JoinHandle;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tonic::Status;

/// Every round logs in several times, so the members need this flag.
pub const FLAG: &str = "--bcrypt-cost=4";

const PODS_PER_ROUND: usize = 100;
const LIVE_PODS: usize = 500;
const POD_BYTES: usize = 15_000;
const VISITS_PER_ROUND: usize = 6;
const ROUNDS_PER_COMPACTION: usize = 5;

/// The clients of one cluster.
pub struct Churn<'a> {
    cluster: &'a Cluster,
    clients: Vec<Client>,
    watcher: JoinHandle<()>,
    ticks: Interval,
    rounds: usize,
    /// The revision at the last compaction, up to which the next one goes.
    compactable: i64,
}

impl<'a> Churn<'a> {
    /// Turns authentication on, and watches all keys.
    ///
    /// # Errors
    /// Returns the error of the first call that fails.
    pub async fn start(cluster: &'a Cluster) -> Result<Self, Status> {
        enable_auth(cluster.client(0)).await?;
        let mut clients = Vec::new();
        for nth in 0..3 {
            clients.push(log_in(cluster, nth).await?);
        }
        let mut events = watch(&clients[0], "/", "0").await?;
        let watcher = tokio::spawn(async move {
            while let Ok(Some(response)) = events.message().await
                && !response.canceled
            {}
        });
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            cluster,
            clients,
            watcher,
            ticks,
            rounds: 0,
            compactable: 0,
        })
    }

    /// Runs a round, at most one a second. Returns the number of rounds so far.
    ///
    /// # Errors
    /// Returns the error of the first call that fails, or one for the end of the watch.
    pub async fn round(&mut self) -> Result<usize, Status> {
        self.ticks.tick().await;
        let round = self.rounds;
        let revision = replace_pods(&self.clients, round).await?;
        for number in round * VISITS_PER_ROUND..(round + 1) * VISITS_PER_ROUND {
            visit(self.cluster, number).await?;
        }
        // A member refuses calls that race with a change of the users. A login waits for them.
        for nth in 0..3 {
            log_in(self.cluster, nth).await?;
        }
        if round.is_multiple_of(ROUNDS_PER_COMPACTION) {
            let revision = std::mem::replace(&mut self.compactable, revision);
            let physical = false;
            let request = pb::CompactionRequest { revision, physical };
            self.clients[0].kv.compact(request).await?;
        }
        if self.watcher.is_finished() {
            return Err(Status::aborted("the watch has ended"));
        }
        self.rounds += 1;
        Ok(self.rounds)
    }
}

fn user(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest {
        name: name.into(),
        password: "soak".into(),
        ..Default::default()
    }
}

async fn enable_auth(mut client: Client) -> Result<(), Status> {
    client.auth.user_add(user("root")).await?;
    let (user, role) = ("root".into(), "root".into());
    let grant = pb::AuthUserGrantRoleRequest { user, role };
    client.auth.user_grant_role(grant).await?;
    client
        .auth
        .auth_enable(pb::AuthEnableRequest {})
        .await
        .map(drop)
}

async fn log_in(cluster: &Cluster, nth: usize) -> Result<Client, Status> {
    let mut client = Client::connect(cluster.endpoint(nth)).await;
    let (name, password) = ("root".into(), "soak".into());
    let login = client
        .auth
        .authenticate(pb::AuthenticateRequest { name, password });
    let token = login.await?.into_inner().token;
    Ok(client.with_token(&token))
}

fn put(key: String, value_bytes: usize, lease: i64) -> pb::PutRequest {
    let mut value = vec![0; value_bytes];
    rand::rng().fill_bytes(&mut value);
    pb::PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..Default::default()
    }
}

/// Creates pods, deletes the oldest, and lists all of them on each member. Returns the revision.
async fn replace_pods(clients: &[Client], round: usize) -> Result<i64, Status> {
    let key = |number: usize| format!("/pods/{}/{number}", number / 100);
    for number in round * PODS_PER_ROUND..(round + 1) * PODS_PER_ROUND {
        let delete = pb::DeleteRangeRequest {
            key: key(number).into(),
            ..Default::default()
        };
        // Small values are stored in other files than large ones.
        let value_bytes = [POD_BYTES, POD_BYTES / 10][number % 2];
        let requests = [
            Request::RequestPut(put(key(number + LIVE_PODS), value_bytes, 0)),
            Request::RequestDeleteRange(delete),
        ];
        let txn = pb::TxnRequest {
            success: requests
                .map(|it| pb::RequestOp { request: Some(it) })
                .into(),
            ..Default::default()
        };
        clients[number % 3].kv.clone().txn(txn).await?;
    }
    let mut revision = 0;
    for client in clients {
        let list = pb::RangeRequest {
            key: "/pods/".into(),
            range_end: "/pods0".into(),
            ..Default::default()
        };
        let header = client.kv.clone().range(list).await?.into_inner().header;
        revision = header.expect("a response has a header").revision;
    }
    Ok(revision)
}

/// A client that connects, leaves a key to its lease and a watch to the server, and disconnects.
async fn visit(cluster: &Cluster, number: usize) -> Result<(), Status> {
    let (mut client, name) = (
        log_in(cluster, number % 3).await?,
        format!("visitor-{number}"),
    );
    let _watch = watch(&client, &format!("/watched/{name}"), "").await?;
    let grant = client
        .lease
        .lease_grant(pb::LeaseGrantRequest { id: 0, ttl: 10 });
    let lease = grant.await?.into_inner().id;
    client
        .kv
        .put(put(format!("/{name}/event"), 600, lease))
        .await?;
    client.auth.user_add(user(&name)).await?;
    client
        .auth
        .user_delete(pb::AuthUserDeleteRequest { name })
        .await
        .map(drop)
}

async fn watch(
    client: &Client,
    key: &str,
    range_end: &'static str,
) -> Result<tonic::Streaming<pb::WatchResponse>, Status> {
    let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: Bytes::from(key.to_owned()),
        range_end: range_end.into(),
        prev_kv: true,
        ..Default::default()
    }));
    let requests = tokio_stream::iter([pb::WatchRequest { request_union }]);
    let mut stream = client.watch.clone().watch(requests).await?.into_inner();
    stream.message().await?;
    Ok(stream)
}
