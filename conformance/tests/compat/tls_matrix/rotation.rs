//! Sternpost's CAs, certificates and revocation lists are replaced under load without a restart.
//! There is no comparison with etcd, which can't reload a CA.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::size;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::tls::authority::{Authority, Issued, Subject};
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tokio::sync::RwLock;
use tokio::task::JoinSet;

/// Clients that open a new connection for each request.
const CLIENTS: usize = 4;
/// The number of requests between two steps of a rotation, so that every step is tested under load.
const REQUESTS_PER_STEP: u64 = 4;
const LIMIT: Duration = Duration::from_secs(30);

/// The clients' current credentials, and the number of successful requests.
#[derive(Default)]
struct Load {
    credentials: RwLock<Credentials>,
    answered: AtomicU64,
    stop: AtomicBool,
}

impl Load {
    /// Sends each request over a new connection. None may fail.
    async fn run(&self, endpoint: &str) -> Result<(), String> {
        while !self.stop.load(Ordering::Relaxed) {
            // Holding the lock prevents a change of the CA during the handshake.
            let credentials = self.credentials.read().await;
            put(&Client::lazy(endpoint, &credentials)).await?;
            self.answered.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn present(&self, credentials: Credentials) {
        *self.credentials.write().await = credentials;
    }

    async fn wait_progress(&self) {
        let until = self.answered.load(Ordering::Relaxed) + REQUESTS_PER_STEP;
        wait::until_async("further requests", LIMIT, || async {
            (self.answered.load(Ordering::Relaxed) >= until).then_some(())
        })
        .await;
    }
}

async fn put(client: &Client) -> Result<(), String> {
    let request = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    let answer = client.kv.clone().put(request).await;
    answer.map(drop).map_err(|status| status.to_string())
}

/// A CA with a server certificate and a client certificate.
struct Generation {
    authority: Authority,
    server: Issued,
    client: Issued,
}

impl Generation {
    fn new(number: u64) -> Self {
        let authority = Authority::new(&format!("authority {number}"));
        let here = ["127.0.0.1".to_owned()];
        Self {
            server: authority.issue(&Subject::member("server", &here)),
            client: authority.issue(&Subject::client("ops")),
            authority,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ca_rotation_fails_no_request() {
    let files = Arc::new(Pki::new());
    let mut now = Generation::new(0);
    files.write("trusted.crt", now.authority.certificate());
    files.write("revoked.crl", now.authority.revoke(&[]));
    files.write_pair("server", &now.server);
    let flags = vec![
        files.flag("cert-file", "server.crt"),
        files.flag("key-file", "server.key"),
        files.flag("trusted-ca-file", "trusted.crt"),
        files.flag("client-crl-file", "revoked.crl"),
        "--client-cert-auth=true".to_owned(),
    ];
    let first = Credentials::secured(&[now.authority.certificate()], Some(&now.client));
    let security = Security::by(&files, flags, first.clone());
    let plan = Plan::new(Kind::Sternpost)
        .without_fsync()
        .secured(&security);
    let target = plan.start();
    let spared = now.authority.issue(&Subject::client("never revoked"));
    let spared = Credentials::secured(&[now.authority.certificate()], Some(&spared));
    let old_connection = Client::connect_with(target.endpoint(), &spared).await;
    let load = Arc::new(Load::default());
    load.present(first).await;
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let (load, endpoint) = (Arc::clone(&load), target.endpoint().to_owned());
        clients.spawn(async move { load.run(&endpoint).await });
    }
    for number in 1..=size(10, 50) {
        let next = Generation::new(number);
        replace(&files, &load, &now, &next).await;
        put(&old_connection).await.expect("old connections live on");
        refuses(&target, &now, &next).await;
        now = next;
    }
    load.stop.store(true, Ordering::Relaxed);
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client panics").expect("no request fails");
    }
    println!("{} requests", load.answered.load(Ordering::Relaxed));
}

/// Replaces the CA as operators do: trusts both the old and the new CA, replaces the certificates,
/// and then removes the old CA.
async fn replace(files: &Pki, load: &Load, now: &Generation, next: &Generation) {
    let both = [now.authority.certificate(), next.authority.certificate()];
    files.write("trusted.crt", both.concat());
    load.present(Credentials::secured(&both, Some(&now.client)))
        .await;
    load.wait_progress().await;
    files.write_pair("server", &next.server);
    load.wait_progress().await;
    load.present(Credentials::secured(&both, Some(&next.client)))
        .await;
    load.wait_progress().await;
    files.write("revoked.crl", next.authority.revoke(&[&now.client]));
    files.write("trusted.crt", next.authority.certificate());
    load.wait_progress().await;
}

/// A new handshake uses the current files, so the old client certificate is rejected.
async fn refuses(target: &Target, old: &Generation, next: &Generation) {
    let trusted = [next.authority.certificate()];
    let credentials = Credentials::secured(&trusted, Some(&old.client));
    let page = credentials.get(target.endpoint(), "/health");
    assert!(
        page.is_err(),
        "the old certificate is still good for {page:?}"
    );
}
