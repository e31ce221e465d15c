//! Takeover of an etcd cluster with authentication. Logged-in users write keys while root changes
//! users and roles. Then all members are killed, and Sternpost takes over. Nothing that was
//! acknowledged is lost, and all permissions are the same as before.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use sternpost_conformance::auth::{log_in, set_up};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::seed;
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

const SEED: u64 = 53;
/// How long to wait for enough acknowledged changes; long enough for a very busy machine.
const LIMIT: Duration = Duration::from_secs(60);
/// The users that write, each with the prefix of its keys. A user's password equals its name.
const WRITERS: [(&str, &str); 3] = [("writer", "k/"), ("owner", "k/"), ("other", "x/")];
/// Number of users that root adds. Each of these changes invalidates the other users' tokens.
const NEW_USERS: usize = 8;
/// Errors for a token that has become invalid.
const LOGGED_OUT: [&str; 2] = ["invalid auth token", "revision of auth store is old"];

/// The acknowledged changes.
#[derive(Default)]
struct AcknowledgedChanges {
    /// Keys, with the revisions of their puts.
    puts: BTreeMap<String, i64>,
    /// New users, and whether each was granted the role `reader`.
    users: BTreeMap<String, bool>,
}

type Ledger = Arc<Mutex<AcknowledgedChanges>>;

/// A user with a token, which is renewed when the server rejects it.
struct User {
    name: &'static str,
    anonymous: Client,
    client: Client,
}

impl User {
    async fn at(anonymous: Client, name: &'static str) -> Result<Self, Status> {
        let client = anonymous.with_token(&log_in(&anonymous, name, name).await?);
        Ok(Self {
            name,
            anonymous,
            client,
        })
    }

    async fn request<T, F>(&mut self, call: impl Fn(Client) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        loop {
            match call(self.client.clone()).await {
                Err(status) if LOGGED_OUT.iter().any(|why| status.message().contains(why)) => {
                    let token = log_in(&self.anonymous, self.name, self.name).await?;
                    self.client = self.anonymous.with_token(&token);
                }
                answer => return answer.map(tonic::Response::into_inner),
            }
        }
    }
}

/// Writes new keys until the server is gone.
async fn write(mut user: User, prefix: &'static str, ledger: Ledger) {
    for number in 0.. {
        let key = format!("{prefix}{}-{number}", user.name);
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: "v".into(),
            ..Default::default()
        };
        let answer = user.request(|mut client| {
            let put = put.clone();
            async move { client.kv.put(put).await }
        });
        let Ok(answer) = answer.await else { return };
        let revision = answer.header.expect("an answer has a header").revision;
        ledger
            .lock()
            .expect("no holder panics")
            .puts
            .insert(key, revision);
    }
}

/// Adds users and grants each the role `reader`, until there are enough or the server is gone.
async fn add_users(mut root: User, ledger: Ledger) {
    for number in 0..NEW_USERS {
        let name = format!("new{number}");
        let add = pb::AuthUserAddRequest {
            name: name.clone(),
            password: name.clone(),
            ..Default::default()
        };
        let added = root.request(|mut client| {
            let add = add.clone();
            async move { client.auth.user_add(add).await }
        });
        if added.await.is_err() {
            return;
        }
        let note = |may_read| {
            let mut acked = ledger.lock().expect("no holder panics");
            acked.users.insert(name.clone(), may_read);
        };
        note(false);
        let grant = pb::AuthUserGrantRoleRequest {
            user: name.clone(),
            role: "reader".to_owned(),
        };
        let granted = root.request(|mut client| {
            let grant = grant.clone();
            async move { client.auth.user_grant_role(grant).await }
        });
        if granted.await.is_err() {
            return;
        }
        note(true);
    }
}

/// Runs all clients until enough changes were acknowledged, then kills all members.
async fn work_and_kill(cluster: &mut Cluster, random: &mut StdRng) -> AcknowledgedChanges {
    let ledger = Ledger::default();
    let mut tasks = Vec::new();
    for (nth, (name, prefix)) in WRITERS.into_iter().enumerate() {
        let user = User::at(cluster.client(nth), name).await;
        let user = user.expect("the password is the name");
        tasks.push(tokio::spawn(write(user, prefix, Arc::clone(&ledger))));
    }
    let root = User::at(cluster.client(0), "root").await;
    let root = root.expect("the password is the name");
    tasks.push(tokio::spawn(add_users(root, Arc::clone(&ledger))));
    let (puts, users) = (
        random.random_range(100..600),
        random.random_range(1..=NEW_USERS),
    );
    wait::until_async("enough answers", LIMIT, || async {
        let acked = ledger.lock().expect("no holder panics");
        (acked.puts.len() >= puts && acked.users.len() >= users).then_some(())
    })
    .await;
    cluster.kill_all();
    for task in tasks {
        task.await.expect("no task panics");
    }
    let ledger = Arc::into_inner(ledger).expect("all have ended");
    ledger.into_inner().expect("no holder panics")
}

async fn get(client: &Client, key: &str) -> Result<Option<i64>, Status> {
    let range = pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    let found = client.kv.clone().range(range).await?.into_inner();
    Ok(found.kvs.first().map(|kv| kv.mod_revision))
}

fn refusal<T: std::fmt::Debug>(answer: Result<T, Status>) -> String {
    answer.expect_err("it is refused").message().to_owned()
}

async fn check(anonymous: &Client, acked: &AcknowledgedChanges) {
    let denied = "etcdserver: permission denied";
    let anonymous_error = refusal(get(anonymous, "k/1").await);
    assert_eq!(anonymous_error, "etcdserver: user name is empty");
    let [root, writer, owner, other] =
        ["root", "writer", "owner", "other"].map(|name| async move {
            let user = User::at(anonymous.clone(), name).await;
            user.expect("the password is the name").client
        });
    let (root, writer, owner, other) = tokio::join!(root, writer, owner, other);
    for (key, revision) in &acked.puts {
        assert_eq!(
            get(&root, key).await.expect("root may"),
            Some(*revision),
            "{key}"
        );
    }
    get(&owner, "k/1").await.expect("she may read");
    assert_eq!(refusal(get(&writer, "k/1").await), denied);
    assert_eq!(refusal(get(&other, "k/1").await), denied);
    for (name, may_read) in &acked.users {
        let token = log_in(anonymous, name, name).await;
        let token = token.unwrap_or_else(|status| panic!("{name} can't log in: {status}"));
        let read = get(&anonymous.with_token(&token), "k/1").await;
        // The last role may have been granted without an acknowledgement.
        assert!(read.is_ok() || !may_read, "{name}: {read:?}");
        log_in(anonymous, name, "wrong")
            .await
            .expect_err("the password is wrong");
    }
}

async fn run_takeover(security: &Security) {
    let mut random = StdRng::seed_from_u64(seed(SEED));
    let plan = Plan::new(Kind::Etcd, 3).flag("--bcrypt-cost=4");
    let mut cluster = plan.secured(security).start();
    set_up(&cluster.client(0))
        .await
        .expect("there are no users yet");
    let acked = work_and_kill(&mut cluster, &mut random).await;
    cluster.switch_to(Kind::Sternpost);
    (0..3).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    for nth in 0..3 {
        check(&cluster.client(nth), &acked).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_with_simple_tokens_survive_a_takeover() {
    run_takeover(&Security::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_with_signed_tokens_survive_a_takeover() {
    let files = Arc::new(Pki::new());
    let flags = vec![files.tokens("24h")];
    run_takeover(&Security::by(&files, flags, Credentials::default())).await;
}
