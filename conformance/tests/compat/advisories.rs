//! Regression tests for etcd's security advisories about authentication and permissions, and for
//! related defects. `auth_table` compares all methods and kinds of credentials with etcd.

use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use sternpost_conformance::auth::server::AuthServer;
use sternpost_conformance::auth::{self, log_in};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{self, Cluster};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::methods::{self, call::CallVariant};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::tls::authority::{Authority, Subject};
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_proto::authpb::{UserAddOptions, permission::Type};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinSet;

const DENIED: &str = "PermissionDenied: etcdserver: permission denied";
const WATCH_DENIED: &str =
    "refused: rpc error: code = PermissionDenied desc = etcdserver: permission denied";
const NO_USER: &str = "InvalidArgument: etcdserver: user name is empty";

fn plan() -> Plan {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    plan.flag("--bcrypt-cost=4")
}

/// The outcome of a request by a user, or without credentials if the name is empty.
async fn outcome_of(realm: &AuthServer, user: &'static str, method: &str, text: Value) -> String {
    let credential = match user {
        "" => None,
        user => Some(("token", realm.token(user).to_owned())),
    };
    let caller = realm
        .caller(user, &Credentials::default(), credential)
        .await;
    let all = methods::all();
    let method = all.iter().find(|one| one.short() == method);
    let method = method.expect("there is such a method");
    caller.call(CallVariant::Plain, method, &text).await
}

/// Permissions are checked for operations at any depth of a transaction, in both branches.
#[tokio::test]
async fn ghsa_rfx7_8w68_q57q_nested_transactions_are_checked() {
    let realm = AuthServer::create(plan().start()).await;
    let foreign = [
        json!({"success": [{"request_put": {"key": "x/1"}}]}),
        json!({"failure": [{"request_range": {"key": "x/1"}}]}),
        json!({"success": [{"request_delete_range": {"key": "x/1"}}]}),
        json!({"compare": [{"key": "x/1", "version": 0}]}),
    ];
    for inner in foreign {
        let mut txn = inner;
        for depth in 0..4 {
            let outcome = outcome_of(&realm, "owner", "KV/Txn", txn.clone()).await;
            assert_eq!(outcome, DENIED, "depth {depth}: {txn}");
            let branch = if depth % 2 == 0 { "success" } else { "failure" };
            txn = json!({branch: [{"request_txn": txn}]});
        }
    }
}

/// A put in a transaction needs the same permissions as a plain put. With `prev_kv` it needs read
/// permission for the key. With a lease it needs write permission for the lease's other keys.
#[tokio::test]
async fn cve_2026_44283_puts_in_transactions_need_all_their_rights() {
    let realm = AuthServer::create(plan().start()).await;
    for (user, put) in [
        ("writer", json!({"key": "k/1", "prev_kv": true})),
        ("owner", json!({"key": "k/1", "lease": 71})),
    ] {
        let txn = json!({"success": [{"request_put": put}]});
        assert_eq!(outcome_of(&realm, user, "KV/Put", put).await, DENIED);
        let nested = json!({"success": [{"request_txn": txn}]});
        for txn in [txn, nested] {
            assert_eq!(outcome_of(&realm, user, "KV/Txn", txn).await, DENIED);
        }
    }
    let allowed =
        json!({"success": [{"request_put": {"key": "k/1", "lease": 70, "prev_kv": true}}]});
    assert_eq!(outcome_of(&realm, "owner", "KV/Txn", allowed).await, "OK");
}

/// A watch with the range end "\0" covers all keys from its start key on, so it needs permission
/// for all of them.
#[tokio::test]
async fn ghsa_xg4h_6gfc_h4m8_a_watch_to_the_end_needs_the_end() {
    let realm = AuthServer::create(plan().start()).await;
    let root = realm.client("root");
    let one_key = auth::grant(&root, "other", Type::Read, "k/1", "").await;
    one_key.expect("root may grant");
    for (range, outcome) in [
        (json!({"key": "k/1"}), "OK"),
        (json!({"key": "k/1", "range_end": "\0"}), WATCH_DENIED),
        (json!({"key": "k/1", "range_end": "k/2"}), WATCH_DENIED),
        (json!({"key": "\0", "range_end": "\0"}), WATCH_DENIED),
        (json!({}), WATCH_DENIED),
    ] {
        let create = json!({"create_request": range});
        let outcome_of = outcome_of(&realm, "other", "Watch/Watch", create).await;
        assert_eq!(outcome_of, outcome, "{range}");
    }
}

/// Without a login, these methods neither return data nor change anything.
#[tokio::test]
async fn ghsa_q8m4_xhhv_38mg_nobody_is_served_without_a_login() {
    let realm = AuthServer::create(plan().start()).await;
    for (method, text) in [
        ("Cluster/MemberList", json!({})),
        ("Maintenance/Alarm", json!({})),
        ("Maintenance/Status", json!({})),
        ("Lease/LeaseGrant", json!({"TTL": 60})),
        ("Lease/LeaseRevoke", json!({"ID": 72})),
        ("Lease/LeaseKeepAlive", json!({"ID": 72})),
        ("Lease/LeaseTimeToLive", json!({"ID": 72})),
        ("Lease/LeaseLeases", json!({})),
        ("KV/Compact", json!({"revision": 1})),
    ] {
        assert_eq!(
            outcome_of(&realm, "", method, text).await,
            NO_USER,
            "{method}"
        );
    }
}

/// Listing the keys of a lease needs read permission for those keys, and revoking the lease needs
/// write permission for them.
#[tokio::test]
async fn cve_2023_32082_a_lease_reveals_no_foreign_keys() {
    let realm = AuthServer::create(plan().start()).await;
    for (method, text, outcome) in [
        (
            "Lease/LeaseTimeToLive",
            json!({"ID": 71, "keys": true}),
            DENIED,
        ),
        ("Lease/LeaseTimeToLive", json!({"ID": 71}), "OK"),
        (
            "Lease/LeaseTimeToLive",
            json!({"ID": 70, "keys": true}),
            "OK",
        ),
        ("Lease/LeaseLeases", json!({}), DENIED),
        ("Lease/LeaseRevoke", json!({"ID": 71}), DENIED),
        ("Lease/LeaseKeepAlive", json!({"ID": 71}), DENIED),
        ("Lease/LeaseRevoke", json!({"ID": 70}), "OK"),
    ] {
        let outcome_of = outcome_of(&realm, "owner", method, text.clone()).await;
        assert_eq!(outcome_of, outcome, "{method} {text}");
    }
}

/// Neither the log nor any HTTP page contains a password or a token.
#[tokio::test]
async fn cve_2021_28235_logs_and_pages_contain_no_passwords_or_tokens() {
    const CANARIES: [&str; 3] = ["canary-first", "canary-second", "canary-wrong"];
    let target = plan().flag("--log-level=debug").start();
    let realm = AuthServer::create(target).await;
    let mut root = realm.client("root").auth;
    let (name, password) = ("bird".to_owned(), CANARIES[0].to_owned());
    let add = pb::AuthUserAddRequest {
        name: name.clone(),
        password,
        ..Default::default()
    };
    root.user_add(add.clone()).await.expect("root may add");
    root.user_add(add).await.expect_err("it is there already");
    let change = pb::AuthUserChangePasswordRequest {
        name,
        password: CANARIES[1].to_owned(),
        ..Default::default()
    };
    root.user_change_password(change)
        .await
        .expect("root may change it");
    let anonymous = realm.anonymous();
    log_in(anonymous, "bird", CANARIES[2])
        .await
        .expect_err("a wrong password");
    let token = log_in(anonymous, "bird", CANARIES[1])
        .await
        .expect("the right one");
    let canary_user = anonymous.with_token(&token);
    canary_user
        .kv
        .clone()
        .range(pb::RangeRequest::default())
        .await
        .expect_err("no key");
    let pages = [
        "/metrics",
        "/health",
        "/debug/vars",
        "/debug/requests",
        "/version",
    ];
    let mut texts: Vec<String> = pages.map(|page| realm.target.get(page).body).into();
    texts.push(realm.target.log_text());
    assert!(texts[5].contains("\"debug\""), "debug logging is on");
    for secret in CANARIES
        .into_iter()
        .chain([token.as_str(), realm.token("root")])
    {
        let found = texts.iter().find(|text| text.contains(secret));
        let line = found.and_then(|text| text.lines().find(|line| line.contains(secret)));
        assert_eq!(line, None, "a page or the log contains {secret}");
    }
}

/// A user without a password can't log in with an empty password, nor with any other.
#[tokio::test]
async fn cve_2020_15115_no_password_is_not_an_empty_one() {
    let realm = AuthServer::create(plan().start()).await;
    let mut root = realm.client("root").auth;
    let add = pb::AuthUserAddRequest {
        name: "certified".to_owned(),
        options: Some(UserAddOptions { no_password: true }),
        ..Default::default()
    };
    root.user_add(add).await.expect("root may add");
    for password in ["", "certified"] {
        let refused = log_in(realm.anonymous(), "certified", password).await;
        let text = refused
            .expect_err("it has no password")
            .message()
            .to_owned();
        assert!(
            text.contains("password was given for no password user"),
            "{text}"
        );
    }
}

/// Directories and private keys are only accessible to the server's user, whatever the umask is.
#[test]
fn cve_2020_15113_directories_and_keys_are_private() {
    let files = Arc::new(Pki::new());
    let flags = ["--auto-tls=true", "--peer-auto-tls=true"].map(str::to_owned);
    let own = Authority::new("any").issue(&Subject::client("any"));
    let security = Security::by(
        &files,
        flags.to_vec(),
        Credentials::accept_any_server(Some(&own)),
    );
    let target = Plan::new(Kind::Sternpost)
        .without_fsync()
        .secured(&security)
        .start();
    let mut keys = 0;
    visit_modes(target.data_dir(), &mut |path, mode| {
        let is_key = path.file_name().is_some_and(|name| name == "key.pem");
        keys += usize::from(is_key);
        if path.is_dir() || is_key {
            assert_eq!(mode & 0o077, 0, "{} is {mode:o}", path.display());
        }
    });
    assert_eq!(keys, 2, "one for clients and one for members");
}

fn visit_modes(path: &Path, each: &mut impl FnMut(&Path, u32)) {
    let mode = fs::metadata(path)
        .expect("the server runs")
        .permissions()
        .mode();
    each(path, mode);
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("it is ours") {
            visit_modes(&entry.expect("it is ours").path(), each);
        }
    }
}

/// If a role is revoked while writes are in flight, all writes that follow the revocation in the
/// raft log are rejected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_are_checked_once_more_when_a_write_is_applied() {
    const ROUNDS: usize = 20;
    const WRITERS: usize = 8;
    let realm = AuthServer::create(plan().start()).await;
    for _ in 0..ROUNDS {
        let stop = Arc::new(AtomicBool::new(false));
        let newest = Arc::new(AtomicI64::new(0));
        let mut writers = JoinSet::new();
        for _ in 0..WRITERS {
            let (client, stop, newest) = (realm.client("writer"), stop.clone(), newest.clone());
            writers.spawn(write_until(client, stop, newest));
        }
        while newest.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        let mut root = realm.client("root").auth;
        let revoke = pb::AuthUserRevokeRoleRequest {
            name: "writer".to_owned(),
            role: "writer".to_owned(),
        };
        let revoked = root
            .user_revoke_role(revoke)
            .await
            .expect("root may revoke");
        let at = revoked
            .into_inner()
            .header
            .map_or(0, |header| header.revision);
        stop.store(true, Ordering::Relaxed);
        while writers.join_next().await.is_some() {}
        let newest = newest.load(Ordering::Relaxed);
        assert!(newest <= at, "revoked at {at}, written at {newest}");
        let grant = pb::AuthUserGrantRoleRequest {
            user: "writer".to_owned(),
            role: "writer".to_owned(),
        };
        root.user_grant_role(grant).await.expect("root may grant");
    }
}

/// Writes until `stop` is set, and records the newest revision that was accepted.
async fn write_until(client: Client, stop: Arc<AtomicBool>, newest: Arc<AtomicI64>) {
    let mut kv = client.kv;
    while !stop.load(Ordering::Relaxed) {
        let request = pb::PutRequest {
            key: "k/1".into(),
            ..Default::default()
        };
        if let Ok(answer) = kv.put(request).await {
            let header = answer.into_inner().header;
            newest.fetch_max(
                header.map_or(0, |header| header.revision),
                Ordering::Relaxed,
            );
        }
    }
}

/// Users, roles and the authentication state are equal on all members, whether a member received
/// them by replication, from its disk after a restart, or in a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_issue_14571_members_agree_about_users() {
    let plan = cluster::Plan::new(Kind::Sternpost, 3).without_fsync();
    // Keep the log short, so that the stopped member receives a snapshot.
    let flags = [
        "--bcrypt-cost=4",
        "--snapshot-count=20",
        "--snapshot-catchup-entries=5",
    ];
    let plan = flags.iter().fold(plan, |plan, flag| plan.flag(flag));
    let mut cluster = plan.start();
    let leader = cluster.wait_leader().await;
    let away = (leader + 1) % 3;
    cluster.stop(away);
    let client = cluster.client(leader);
    auth::set_up(&client).await.expect("auth is still disabled");
    let root = client.with_token(&log_in(&client, "root", "root").await.expect("it is there"));
    for _ in 0..20 {
        auth::restore(&root)
            .await
            .expect("root has all permissions");
    }
    cluster.start(away);
    let restarted = (leader + 2) % 3;
    cluster.stop(restarted);
    cluster.start(restarted);
    let mut seen = Vec::new();
    for nth in 0..3 {
        seen.push(rights(&cluster, nth).await);
    }
    assert_eq!(seen[leader], seen[away], "by a snapshot");
    assert_eq!(seen[leader], seen[restarted], "by a restart");
}

/// A member's auth revision, and the read permissions of every user, from serializable reads.
async fn rights(cluster: &Cluster, nth: usize) -> (u64, Vec<bool>) {
    let client = cluster.client(nth);
    let mut may = Vec::new();
    for (user, _) in auth::USERS {
        let token = log_in(&client, user, user).await.expect("all can log in");
        let mut kv = client.with_token(&token).kv;
        for key in ["k/1", "x/1"] {
            let request = pb::RangeRequest {
                key: key.into(),
                serializable: true,
                ..Default::default()
            };
            may.push(kv.range(request).await.is_ok());
        }
    }
    let status = client
        .auth
        .clone()
        .auth_status(pb::AuthStatusRequest {})
        .await;
    let status = status.expect("everybody may ask").into_inner();
    assert!(status.enabled);
    (status.auth_revision, may)
}
