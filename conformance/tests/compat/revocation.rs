//! Each way to revoke a credential ends its calls, watches and keep-alives on every member, and
//! nobody else's.

use std::{sync::Arc, time::Duration};
use sternpost_conformance::auth;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan, START_LIMIT};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::authority::{Issued, Subject};
use sternpost_conformance::tls::{credentials::Credentials, pki::Pki};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

const LEASE: i64 = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    NewPassword,
    Deletion,
    /// The user is deleted, and created again with the same password.
    Namesake,
    RevocationList,
}

/// The ways, and whether each revokes a token and a certificate. A token's connection has a
/// certificate too.
const WAYS: [(Way, bool, bool); 4] = [
    (Way::NewPassword, true, false),
    (Way::Deletion, true, true),
    (Way::Namesake, true, false),
    (Way::RevocationList, true, true),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simple_tokens_and_certificates_end_when_they_are_revoked() {
    let site = Site::start(|_| "--auth-token=simple".to_owned()).await;
    for (way, ends_token, ends_certificate) in WAYS {
        site.try_way(way, true, ends_token).await;
        // A certificate names whichever user has its name, but a stream may end in between.
        if way != Way::Namesake {
            site.try_way(way, false, ends_certificate).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jwts_end_when_they_are_revoked() {
    let site = Site::start(|files| files.tokens("1h")).await;
    for (way, ends_token, _) in WAYS {
        site.try_way(way, true, ends_token).await;
    }
}

/// The leader dials its followers, so their lists for incoming connections wouldn't be enough.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_revoked_certificate_gets_no_more_writes() {
    let (files, addresses) = (Arc::new(Pki::new()), Addresses::loopback());
    let hosts: Vec<String> = (0..3).map(|nth| addresses.host(nth)).collect();
    let hosts = [hosts, vec!["127.0.0.1".to_owned()]].concat();
    files.write("list", files.authority().revoke(&[]));
    let security = Security::default().with_secured_members();
    let mut cluster = (Plan::new(Kind::Sternpost, 3).on(&addresses))
        .secured(&security)
        .without_fsync()
        .prepare();
    let issued = [0, 1, 2].map(|nth| {
        let mut variables = vec![
            ("CERT_FILE", format!("{nth}.crt")),
            ("KEY_FILE", format!("{nth}.key")),
            ("TRUSTED_CA_FILE", "ca.crt".to_owned()),
        ];
        variables.extend((nth < 2).then(|| ("CRL_FILE", "list".to_owned())));
        let named = |(name, file): (&str, String)| (format!("ETCD_PEER_{name}"), files.path(&file));
        cluster.set_environment(nth, variables.into_iter().map(named).collect());
        files.issue(&nth.to_string(), &Subject::member("member", &hosts))
    });
    (0..3).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    cluster.make_leader(0).await;
    files.write("list", files.authority().revoke(&[&issued[2]]));
    wait::until_async("the member has no leader", START_LIMIT, || async {
        let status = cluster
            .client(2)
            .maintenance
            .status(pb::StatusRequest {})
            .await;
        (status.ok()?.into_inner().leader == 0).then_some(())
    })
    .await;
    put(&cluster.client(0), "secret").await;
    let own = pb::RangeRequest {
        key: "k".into(),
        serializable: true,
        ..Default::default()
    };
    let found = cluster.client(2).kv.range(own).await;
    assert!(!found.is_ok_and(|it| it.into_inner().count > 0));
}

struct Site {
    files: Arc<Pki>,
    cluster: Cluster,
    root: Client,
}

impl Site {
    async fn start(tokens: impl Fn(&Pki) -> String) -> Self {
        let (files, addresses) = (Arc::new(Pki::new()), Addresses::loopback());
        files.write("list", files.authority().revoke(&[]));
        let mut flags = files.mutual((0..3).map(|nth| addresses.host(nth)));
        flags.extend([tokens(&files), files.flag("client-crl-file", "list")]);
        let security = Security::by(&files, flags, files.client("root"));
        let plan = Plan::new(Kind::Sternpost, 3)
            .on(&addresses)
            .secured(&security);
        let cluster = plan.flag("--bcrypt-cost=4").without_fsync().start();
        cluster.make_leader(0).await;
        let mut root = cluster.client(0);
        auth::set_up(&root).await.expect("users are added");
        let lease = pb::LeaseGrantRequest {
            id: LEASE,
            ttl: 9999,
        };
        root.lease.lease_grant(lease).await.expect("a lease");
        put(&root, "first").await;
        Self {
            files,
            cluster,
            root,
        }
    }

    /// Revokes a new user's credential while it is in use on the leader and on a follower.
    async fn try_way(&self, way: Way, has_token: bool, is_revoked: bool) {
        let name = format!("{way:?}-{has_token}");
        let bystander = format!("beside-{name}");
        self.add_user(&name).await;
        self.add_user(&bystander).await;
        let (certificate, mut own) = self.sessions(&name, has_token).await;
        let (_, others) = self.sessions(&bystander, has_token).await;
        self.revoke(way, &name, &certificate, &mut own).await;
        put(&self.root, &name).await;
        for (sessions, ends) in [(own, is_revoked), (others, false)] {
            for (nth, mut session) in sessions.into_iter().enumerate() {
                let outcomes = session.outcomes().await;
                let context = format!("{name}, member {nth}: {outcomes:?}");
                assert!(outcomes.iter().all(|it| it.is_err() == ends), "{context}");
                // Official clients log in again and resume after this code.
                let mut streams = outcomes[..2].iter().filter_map(|it| it.as_ref().err());
                let is_closed = way == Way::RevocationList;
                assert!(
                    streams.all(|it| is_closed || it.code() == Code::Unavailable),
                    "{context}"
                );
            }
        }
    }

    async fn add_user(&self, name: &str) {
        let mut users = self.root.auth.clone();
        let user = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: "old".to_owned(),
            ..Default::default()
        };
        users.user_add(user).await.expect("the name is free");
        let grant = pb::AuthUserGrantRoleRequest {
            user: name.to_owned(),
            role: "root".to_owned(),
        };
        users.user_grant_role(grant).await.expect("the role exists");
    }

    async fn sessions(&self, user: &str, has_token: bool) -> (Issued, Vec<Session>) {
        let authority = self.files.authority();
        let issued = authority.issue(&Subject::client(if has_token { "nobody" } else { user }));
        let credentials = Credentials::secured(&[authority.certificate()], Some(&issued));
        let mut sessions = Vec::new();
        for nth in 0..2 {
            let mut client = Client::connect_with(self.cluster.endpoint(nth), &credentials).await;
            if has_token {
                let token = auth::log_in(&client, user, "old").await;
                client = client.with_token(&token.expect("a token"));
            }
            sessions.push(Session::open(client).await);
        }
        (issued, sessions)
    }

    async fn revoke(&self, way: Way, name: &str, certificate: &Issued, own: &mut [Session]) {
        let (mut users, name) = (self.root.auth.clone(), name.to_owned());
        if way == Way::RevocationList {
            self.files
                .write("list", self.files.authority().revoke(&[certificate]));
            for session in own {
                // The members read the file each second.
                next(&mut session.renewed)
                    .await
                    .expect_err("the connection is closed");
            }
        } else if way == Way::NewPassword {
            let change = pb::AuthUserChangePasswordRequest {
                name,
                password: "new".to_owned(),
                ..Default::default()
            };
            users
                .user_change_password(change)
                .await
                .expect("the user exists");
        } else {
            let delete = pb::AuthUserDeleteRequest { name: name.clone() };
            users.user_delete(delete).await.expect("the user exists");
            if way == Way::Namesake {
                self.add_user(&name).await;
            }
        }
    }
}

/// A client with an open watch and an open keep-alive stream.
struct Session {
    client: Client,
    events: Streaming<pb::WatchResponse>,
    renewals: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    renewed: Streaming<pb::LeaseKeepAliveResponse>,
}

impl Session {
    async fn open(mut client: Client) -> Self {
        // Also makes the member apply the user.
        let read = client.auth.user_list(pb::AuthUserListRequest {}).await;
        read.expect("the credential is valid");
        let create = pb::WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        };
        let request_union = Some(RequestUnion::CreateRequest(create));
        let requests = tokio_stream::once(pb::WatchRequest { request_union });
        let mut events = client
            .watch
            .watch(requests)
            .await
            .expect("a stream")
            .into_inner();
        assert!(!next(&mut events).await.expect("an answer").canceled);
        let (renewals, requests) = mpsc::channel(1);
        let renewal = pb::LeaseKeepAliveRequest { id: LEASE };
        renewals.send(renewal).await.expect("it is open");
        let renewed = client
            .lease
            .lease_keep_alive(ReceiverStream::new(requests))
            .await;
        let mut renewed = renewed.expect("a stream").into_inner();
        next(&mut renewed).await.expect("the lease is renewed");
        Self {
            client,
            events,
            renewals,
            renewed,
        }
    }

    /// What the watch, a renewal, and an administrator's read and write get after a put.
    async fn outcomes(&mut self) -> [Result<(), Status>; 4] {
        let event = next(&mut self.events).await;
        let event = event.map(|it| assert_eq!(it.events.len(), 1, "{it:?}"));
        let _closed = self
            .renewals
            .send(pb::LeaseKeepAliveRequest { id: LEASE })
            .await;
        let renewal = next(&mut self.renewed).await.map(drop);
        let read = self.client.auth.user_list(pb::AuthUserListRequest {}).await;
        let name = format!("role-{}", rand::random::<u64>());
        let write = self
            .client
            .auth
            .role_add(pb::AuthRoleAddRequest { name })
            .await;
        [event, renewal, read.map(drop), write.map(drop)]
    }
}

async fn next<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    let next = tokio::time::timeout(Duration::from_secs(60), stream.message()).await;
    next.expect("the stream answers or ends")?
        .ok_or_else(|| Status::unknown("the end"))
}

async fn put(client: &Client, value: &str) {
    let put = pb::PutRequest {
        key: "k".into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    client.kv.clone().put(put).await.expect("a put");
}
