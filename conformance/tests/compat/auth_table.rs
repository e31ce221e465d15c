//! Calls every method as every kind of caller, over gRPC and over JSON. Compares the code and text
//! of each result with etcd's. The requests are in `testdata/auth-requests.txt`; a method without a request
//! there fails the test.

use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use sternpost_conformance::auth::jwt::{self, Signer};
use sternpost_conformance::auth::requests::{self, Row};
use sternpost_conformance::auth::restore;
use sternpost_conformance::auth::server::AuthServer;
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::methods::call::{CallVariant, Caller};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_proto::etcdserverpb as pb;

/// Number of differences to print.
const PRINTED_MAX: usize = 60;
/// Minimum number of distinct outcomes. With fewer, most requests would be failing in the same way,
/// and the comparison would prove little.
const OUTCOMES_MIN: usize = 20;

/// Plain connections with etcd's simple tokens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_callers_get_the_same_results_as_on_etcd() {
    let start_server = async |kind| {
        let plan = Plan::new(kind).without_fsync().flag("--bcrypt-cost=4");
        AuthServer::create(plan.start()).await
    };
    let realms = [
        start_server(Kind::Etcd).await,
        start_server(Kind::Sternpost).await,
    ];
    let variants = [CallVariant::Plain, CallVariant::Gzip, CallVariant::Gateway];
    compare(realms, &variants, async |realm: &AuthServer| {
        let plain = Credentials::default();
        let token = |user| realm.token(user).to_owned();
        let mut callers = vec![
            realm.caller("no token", &plain, None).await,
            realm
                .caller("an invalid token", &plain, proof("nonsense"))
                .await,
            realm
                .caller("a guessed token", &plain, proof("abcdefghijklmnop.1"))
                .await,
        ];
        for user in ["guest", "reader", "writer", "owner", "other"] {
            callers.push(realm.caller(user, &plain, proof(&token(user))).await);
        }
        let bearer = Some(("authorization", format!("Bearer {}", token("owner"))));
        callers.push(realm.caller("owner, as a bearer", &plain, bearer).await);
        callers.push(realm.caller("root", &plain, proof(&token("root"))).await);
        callers
    })
    .await;
}

/// Mutual TLS with identities from certificate names and from JWTs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn certificate_callers_get_the_same_results_as_on_etcd() {
    let files = Arc::new(Pki::new());
    let mut flags = files.mutual([]);
    flags.extend([files.tokens("1h"), "--bcrypt-cost=4".to_owned()]);
    let security = Security::by(&files, flags, files.client("nobody"));
    let start_server = async |kind| {
        let plan = Plan::new(kind).without_fsync().secured(&security);
        AuthServer::create(plan.start()).await
    };
    let realms = [
        start_server(Kind::Etcd).await,
        start_server(Kind::Sternpost).await,
    ];
    let variants = [CallVariant::Plain, CallVariant::Gateway];
    compare(realms, &variants, async |realm: &AuthServer| {
        let unknown_user = files.client("nobody");
        let (root, nameless) = (files.client("root"), files.client(""));
        let mut callers = vec![
            realm
                .caller("a stranger's certificate", &unknown_user, None)
                .await,
            realm
                .caller("a certificate without a name", &nameless, None)
                .await,
        ];
        for user in ["reader", "owner"] {
            let certificate = files.client(user);
            callers.push(realm.caller(user, &certificate, None).await);
        }
        let token = realm.token("reader").to_owned();
        callers.push(
            realm
                .caller("root's certificate, reader's token", &root, proof(&token))
                .await,
        );
        for (name, token) in forged(&files, realm.token("root")) {
            callers.push(realm.caller(name, &nameless, proof(&token)).await);
        }
        let token = realm.token("root").to_owned();
        callers.push(realm.caller("root's token", &nameless, proof(&token)).await);
        callers.push(realm.caller("root's certificate", &root, None).await);
        callers
    })
    .await;
}

/// Invalid variants of root's `token`, each with a description. Variants with an invalid claim are
/// signed correctly, so that only the claim can cause their rejection.
fn forged(files: &Pki, token: &str) -> Vec<(&'static str, String)> {
    let mut good = jwt::claims(token);
    // Only Sternpost has this claim.
    good.as_object_mut()
        .expect("an object")
        .remove("password_id");
    let with = |field: &str, value| {
        let mut claims = good.clone();
        claims[field] = value;
        claims
    };
    let mut old = jwt::claims(token);
    old["revision"] = json!(1);
    let mut endless = good.clone();
    endless
        .as_object_mut()
        .expect("claims are an object")
        .remove("exp");
    let right = Signer::Rsa(files.token_key());
    let public = files.token_key().public_key_pem();
    vec![
        (
            "an expired token",
            jwt::token(&right, &with("exp", json!(1_000_000_000))),
        ),
        ("a token of an old revision", jwt::token(&right, &old)),
        (
            "a token of no revision",
            jwt::token(&right, &with("revision", json!(null))),
        ),
        (
            "a token of an unknown user",
            jwt::token(&right, &with("username", json!("nobody"))),
        ),
        ("a token without an expiry", jwt::token(&right, &endless)),
        ("an unsigned token", jwt::token(&Signer::Unsigned, &good)),
        (
            "a token signed with the public key",
            jwt::token(&Signer::Hmac(public.as_bytes()), &good),
        ),
    ]
}

fn proof(token: &str) -> Option<(&'static str, String)> {
    Some(("token", token.to_owned()))
}

/// Sends every request to both servers and compares the results. Disabling authentication
/// invalidates the tokens, so `callers` is called again each time that happens.
async fn compare(
    mut realms: [AuthServer; 2],
    variants: &[CallVariant],
    callers: impl AsyncFn(&AuthServer) -> Vec<Caller>,
) {
    let [etcd, ours] = &realms;
    ours.target.wait_versions_of(&etcd.target);
    let tables = [table(etcd).await, table(ours).await];
    let mut all_callers = [callers(etcd).await, callers(ours).await];
    let (mut outcomes, mut differences) = (BTreeMap::<String, usize>::new(), Vec::new());
    let trace = std::env::var_os("STERNPOST_TRACE").is_some();
    for variant in variants {
        for nth in rows(*variant, &tables[0]) {
            for realm in &realms {
                let restored = restore(&realm.client("root")).await;
                restored.unwrap_or_else(|status| panic!("{}: {status}", realm.target.name()));
            }
            for who in 0..all_callers[0].len() {
                let [etcd, ours] = [0, 1].map(|side| (&all_callers[side][who], &tables[side][nth]));
                let call = async |(caller, row): (&Caller, &Row)| {
                    caller.call(*variant, &row.method, &row.text).await
                };
                let (expected, outcome) = tokio::join!(call(etcd), call(ours));
                let cell = format!("{variant:?}, {}: {}", etcd.0.name, etcd.1.line);
                if trace {
                    println!("{cell}: {expected}; {outcome}");
                }
                if expected != outcome {
                    differences.push(format!("{cell}\n    etcd: {expected}\n    ours: {outcome}"));
                }
                let is_off = etcd.1.method.name == "AuthDisable";
                *outcomes.entry(expected.clone()).or_default() += 1;
                if is_off && (expected == "OK" || expected.starts_with("200")) {
                    for side in 0..2 {
                        realms[side].enable().await;
                        all_callers[side] = callers(&realms[side]).await;
                    }
                }
            }
        }
    }
    let cells: usize = outcomes.values().sum();
    println!("{cells} cells: {outcomes:#?}");
    assert!(outcomes.len() >= OUTCOMES_MIN, "too few outcomes");
    let count = differences.len();
    differences.truncate(PRINTED_MAX);
    assert!(
        count == 0,
        "{count} cells differ:\n{}",
        differences.join("\n")
    );
}

/// The indexes of the requests to send. Plain gRPC gets all requests. Gzip and the gateway get only
/// the first request of each method.
fn rows(variant: CallVariant, table: &[Row]) -> Vec<usize> {
    let is_first = |nth: usize| {
        let mut before = table[..nth].iter();
        !before.any(|row| row.method == table[nth].method)
    };
    let all = 0..table.len();
    all.filter(|nth| variant == CallVariant::Plain || is_first(*nth))
        .collect()
}

async fn table(realm: &AuthServer) -> Vec<Row> {
    let mut cluster = realm.client("root").cluster;
    let members = cluster.member_list(pb::MemberListRequest::default()).await;
    let members = members.expect("root may ask").into_inner().members;
    requests::read(&members[0].peer_ur_ls[0])
}
