//! Clients that use up one share of a member's memory each.

use super::long_keys::noise;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use std::future::ready;
use sternpost_conformance::client::Client;
use sternpost_conformance::http2::{self, Http2Connection, frame};
use sternpost_proto::authpb;
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tonic::{Code, Status, Streaming};

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// The flag of a `SETTINGS` frame that confirms the server's.
const ACK: u8 = 1;

/// Makes `calls` calls at a time, until one is refused because the memory can't hold more of `what`.
/// Returns the number of the calls before that one.
async fn until_refused<T>(
    (what, calls): (&str, usize),
    call: impl AsyncFn(usize) -> Result<T, Status>,
) -> usize {
    let is_accepted = |result: &Result<T, Status>| {
        if let Err(refusal) = result {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            assert!(refusal.message().contains(what), "{refusal}");
        }
        ready(result.is_ok())
    };
    let results = stream::iter(0..1_000_000).map(|number| call(number));
    let accepted = results.buffered(calls).take_while(is_accepted);
    accepted.count().await
}

pub async fn grant(client: &Client, id: i64) -> Result<(), Status> {
    let request = pb::LeaseGrantRequest { id, ttl: 86_400 };
    client.lease.clone().lease_grant(request).await.map(drop)
}

/// Grants leases with the IDs from 1.
pub async fn leases(client: &Client) -> usize {
    until_refused(("leases", 500), async |it| {
        grant(client, it as i64 + 1).await
    })
    .await
}

pub async fn roles(client: &Client) -> usize {
    let key = noise(200_000);
    until_refused(("users and roles", 1), async |number| {
        let (mut auth, name) = (client.auth.clone(), number.to_string());
        let role = pb::AuthRoleAddRequest { name: name.clone() };
        auth.role_add(role).await?;
        let perm = Some(authpb::Permission {
            key: key.clone(),
            ..Default::default()
        });
        let request = pb::AuthRoleGrantPermissionRequest { name, perm };
        auth.role_grant_permission(request).await
    })
    .await
}

pub async fn long_keys(client: &Client) -> usize {
    let prefix = noise(100_000);
    until_refused(("long keys", 1), async |number| {
        let key = [b"long", &*prefix, &number.to_be_bytes()].concat().into();
        let request = pb::PutRequest {
            key,
            ..Default::default()
        };
        client.kv.clone().put(request).await
    })
    .await
}

fn root() -> String {
    "root".to_owned()
}

/// Adds the user `root`, and enables authentication.
pub async fn enable_auth(client: &Client) {
    let mut auth = client.auth.clone();
    let user = pb::AuthUserAddRequest {
        name: root(),
        password: root(),
        ..Default::default()
    };
    auth.user_add(user).await.expect("root is added");
    let (user, role) = (root(), root());
    let role = auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role });
    role.await.expect("it gets its role");
    let enabled = auth.auth_enable(pb::AuthEnableRequest {}).await;
    enabled.expect("authentication is enabled");
}

/// Logs in this often. The tokens stay in memory after authentication is disabled again.
pub async fn tokens(client: &Client, logins: usize) {
    enable_auth(client).await;
    let log_in = async || {
        let (name, password) = (root(), root());
        let request = pb::AuthenticateRequest { name, password };
        let answer = client.auth.clone().authenticate(request).await;
        answer.expect("a login").into_inner().token
    };
    let all = stream::iter(0..logins).map(|_| log_in());
    all.buffer_unordered(32).count().await;
    let mut auth = client.with_token(&log_in().await).auth;
    let disabled = auth.auth_disable(pb::AuthDisableRequest {}).await;
    disabled.expect("authentication is disabled");
}

/// Opens connections that each get a key, until one gets no response. Returns the others.
pub fn connections(endpoint: &str) -> Vec<Http2Connection> {
    let served = || {
        let mut connection = Http2Connection::connect(endpoint, &[]).expect("it listens");
        let get = connection.ask("/etcdserverpb.KV/Range", b"\x0a\x01k\x38\x01");
        get.expect("it is sent");
        let head = connection.read_until(http2::HEADERS).expect("an answer");
        (head.flags & http2::END_STREAM == 0).then_some(connection)
    };
    std::iter::from_fn(served).collect()
}

/// Begins 4,000 calls whose requests never come. Returns once the server has read all their headers.
pub fn late_requests(endpoint: &str, path: &str) -> Vec<Http2Connection> {
    let begin = |calls| {
        let mut connection = Http2Connection::connect(endpoint, &[]).expect("it listens");
        for _ in 0..calls {
            connection.begin(path).expect("it is sent");
        }
        let ping = frame(http2::PING, 0, 0, &[0; 8]);
        connection.send(&ping).expect("it is sent");
        connection.read_until(http2::PING).expect("an answer");
        connection
    };
    [[250; 12].as_slice(), &[20; 50]]
        .concat()
        .into_iter()
        .map(begin)
        .collect()
}

/// Creates watches of long keys on one stream, until one is refused.
pub async fn watches(client: &Client) -> Streaming<pb::WatchResponse> {
    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    let mut watch = client.watch.clone();
    let stream = watch.watch(tokio_stream::wrappers::ReceiverStream::new(receiver));
    let mut stream = stream.await.expect("a stream is opened").into_inner();
    for number in 0.. {
        let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: format!("{number}{}", "w".repeat(30_000)).into(),
            ..Default::default()
        }));
        let sent = requests.send(pb::WatchRequest { request_union }).await;
        sent.expect("the stream is open");
        let response = stream.message().await.expect("the stream goes on");
        if response.expect("it has a response").canceled {
            break;
        }
    }
    stream
}

/// Sends 1.5 MB of keep-alives on each of 80 streams, and accepts no responses.
pub fn unread_keep_alives(endpoint: &str) -> Http2Connection {
    let connection = Http2Connection::connect(endpoint, &[(http2::INITIAL_WINDOW, 0)]);
    let mut connection = connection.expect("it listens");
    let settings = connection.read_until(http2::SETTINGS);
    settings.expect("the server's windows");
    let confirmed = connection.send(&frame(http2::SETTINGS, ACK, 0, &[]));
    confirmed.expect("it is sent");
    let request = http2::message(&pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec());
    let requests = request.repeat(1_500_000 / request.len());
    for _ in 0..80 {
        let stream = connection.begin(KEEP_ALIVE).expect("it is sent");
        let sent = connection.data(stream, &requests, 0);
        sent.expect("the server reads on");
    }
    connection
}
