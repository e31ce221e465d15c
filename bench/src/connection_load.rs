//! Effect of expensive connections on other clients: thousands of logins and TLS handshakes, idle
//! connections, and connections that send garbage. One password hash or signature costs as much CPU
//! as many requests, and unauthenticated clients can make the server compute both.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use crate::noisy_neighbours::{Table, kinds, measure_pairs, stop_on_drop};
use crate::options::Options;
use crate::report::Section;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::http2::{Http2Connection, SETTINGS};
use sternpost_conformance::process;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::work::greedy::fill_small;
use sternpost_proto::etcdserverpb as pb;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

/// Concurrent logins.
const LOGINS: usize = 1000;
/// Connections that the logins share.
const CONNECTIONS: usize = 10;
/// TLS handshakes started per millisecond.
const HANDSHAKES: u64 = 1;
/// Connections that exchange HTTP/2 settings and then stay idle.
const IDLE_CONNECTIONS: usize = 10_000;
/// The number of connections that send garbage, and the interval at which each reconnects. A
/// connection sends until the server closes it. Without the interval, the reconnects would use the
/// virtual machine's whole CPU share, and the section would measure only the hypervisor's
/// throttling.
const GARBAGE_CONNECTIONS: usize = 200;
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes of garbage per connection.
const GARBAGE_BYTES: usize = 2000;
/// Name and password of the user that logs in.
const NAME: &str = "many";

/// Effect of many concurrent logins on other clients. etcd isn't measured: on a machine with few
/// cores, it rejects puts during the logins.
///
/// # Panics
/// When a request of the other clients fails.
pub async fn logins(options: &Options) -> Section {
    let mut table = Table::new(
        "logins",
        options,
        "on a server with authentication (bcrypt cost 10)",
    );
    let kind = Kind::Sternpost;
    let mut security = Security::by_passwords();
    security.flags = vec!["--bcrypt-cost=10".to_owned()];
    let target = Plan::new(kind).secured(&security).start();
    fill_small(&target).await;
    let user = pb::AuthUserAddRequest {
        name: NAME.to_owned(),
        password: NAME.to_owned(),
        ..Default::default()
    };
    let mut auth = target.client().await.auth;
    auth.user_add(user).await.expect("root may add users");
    let background = async || stop_on_drop(BackgroundLoad::of_logins(&target).await);
    let pairs = measure_pairs(&target, options, background).await;
    table.add(kind, &format!("{LOGINS} logins at a time"), &pairs);
    table.section("Effect of concurrent logins on other clients")
}

/// Effect of many TLS handshakes on other clients.
///
/// # Panics
/// When a request of the other clients fails.
pub async fn handshakes(options: &Options) -> Section {
    let mut table = Table::new("handshakes", options, "over mutual TLS with keys on P-256");
    for kind in kinds(options) {
        let files = Arc::new(Pki::new());
        let security = Security::by(&files, files.mutual([]), files.client("client"));
        let target = Plan::new(kind).secured(&security).start();
        fill_small(&target).await;
        let background = async || stop_on_drop(BackgroundLoad::of_handshakes(&target));
        let pairs = measure_pairs(&target, options, background).await;
        table.add(
            kind,
            &format!("{HANDSHAKES},000 TLS handshakes a second"),
            &pairs,
        );
        measure_baseline(&mut table, &target, options).await;
    }
    table.section("Effect of TLS handshakes on other clients")
}

/// Measures how other clients are affected by idle connections and by connections that send
/// garbage.
///
/// # Panics
/// When a request of the other clients fails.
pub async fn idle_and_malformed(options: &Options) -> Section {
    process::raise_descriptors();
    let mut table = Table::new(
        "strangers",
        options,
        "on a server that any host can connect to",
    );
    for kind in kinds(options) {
        let target = Plan::new(kind).start();
        fill_small(&target).await;
        let background = async || stop_on_drop(BackgroundLoad::of_idle_and_malformed(&target));
        let pairs = measure_pairs(&target, options, background).await;
        table.add(
            kind,
            &format!(
                "{IDLE_CONNECTIONS} idle connections and {GARBAGE_CONNECTIONS} that send garbage"
            ),
            &pairs,
        );
        measure_baseline(&mut table, &target, options).await;
    }
    table.section("Effect of idle and malformed connections on other clients")
}

/// Measures the baseline: a thread keeps one core busy, but sends no requests. Even that affects
/// the measured clients, because cores share caches and execution units.
async fn measure_baseline(table: &mut Table, target: &Target, options: &Options) {
    let busy_core_load = async || stop_on_drop(BackgroundLoad::busy_core());
    let once = Options {
        rounds: Some(1),
        ..options.clone()
    };
    let pairs = measure_pairs(target, &once, busy_core_load).await;
    table.show(target.kind(), "a busy core without requests", &pairs);
}

/// Background load that repeats until this value is dropped.
struct BackgroundLoad {
    runtime: Option<Runtime>,
    what: &'static str,
    begun: std::time::Instant,
    done: Arc<AtomicU64>,
}

impl BackgroundLoad {
    fn new(what: &'static str) -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        // The measured clients run on this machine, too. The background load therefore gets only
        // the CPU time that they don't use.
        let lower_priority = || {
            let priority = libc::sched_param { sched_priority: 0 };
            // SAFETY: the call only reads `priority`; a pid of 0 selects only the calling thread.
            unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const priority) };
        };
        let runtime = runtime
            .worker_threads(1)
            .enable_all()
            .on_thread_start(lower_priority);
        Self {
            runtime: Some(runtime.build().expect("a runtime starts")),
            what,
            begun: std::time::Instant::now(),
            done: Arc::default(),
        }
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime
            .as_ref()
            .expect("the runtime is running")
            .spawn(work);
    }

    /// Keeps a core busy and sends nothing.
    fn busy_core() -> Self {
        let background = Self::new("loops");
        let done = background.done.clone();
        background.spawn(async move {
            loop {
                for _ in 0..1000 {
                    done.fetch_add(1, Ordering::Relaxed);
                }
                tokio::task::yield_now().await;
            }
        });
        background
    }

    async fn of_logins(target: &Target) -> Self {
        let background = Self::new("logins");
        let credentials = target.credentials().without_token();
        for _ in 0..CONNECTIONS {
            let client = Client::connect_with(target.endpoint(), &credentials).await;
            for _ in 0..LOGINS / CONNECTIONS {
                let (mut auth, done) = (client.auth.clone(), background.done.clone());
                background.spawn(async move {
                    let login = pb::AuthenticateRequest {
                        name: NAME.to_owned(),
                        password: NAME.to_owned(),
                    };
                    loop {
                        // The server may reject logins to protect other clients.
                        if auth.authenticate(login.clone()).await.is_ok() {
                            done.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                });
            }
        }
        background
    }

    fn of_handshakes(target: &Target) -> Self {
        let background = Self::new("handshakes");
        let (endpoint, credentials) = (target.endpoint().to_owned(), target.credentials().clone());
        let done = background.done.clone();
        background.spawn(async move {
            let mut clock = tokio::time::interval(Duration::from_millis(1));
            loop {
                clock.tick().await;
                for _ in 0..HANDSHAKES {
                    let (endpoint, credentials) = (endpoint.clone(), credentials.clone());
                    let done = done.clone();
                    tokio::spawn(async move {
                        if credentials.dial(&endpoint).await.is_ok() {
                            done.fetch_add(1, Ordering::Relaxed);
                        }
                    });
                }
            }
        });
        background
    }

    fn of_idle_and_malformed(target: &Target) -> Self {
        let background = Self::new("connections with garbage");
        let endpoint = target.endpoint();
        let greet = |_| {
            let mut connection =
                Http2Connection::connect(endpoint, &[]).expect("the connection is accepted");
            // The connection stays idle once it has received the server's settings.
            let greeted = connection.read_until(SETTINGS);
            greeted
                .map(|_| connection)
                .expect("the server sends its settings")
        };
        let silent: Vec<Http2Connection> = (0..IDLE_CONNECTIONS).map(greet).collect();
        background.spawn(async move {
            let _silent = silent;
            std::future::pending().await
        });
        for seed in 0..GARBAGE_CONNECTIONS {
            let (endpoint, done) = (endpoint.to_owned(), background.done.clone());
            background.spawn(async move {
                let mut rng = StdRng::seed_from_u64(seed as u64);
                tokio::time::sleep(RECONNECT_INTERVAL.mul_f64(rng.random())).await;
                let mut clock = tokio::time::interval(RECONNECT_INTERVAL);
                loop {
                    clock.tick().await;
                    let mut garbage = [0; GARBAGE_BYTES];
                    rng.fill_bytes(&mut garbage);
                    let connection = TcpStream::connect(&endpoint).await;
                    let mut connection = connection.expect("the connection is accepted");
                    // The server may close the connection before it has read everything.
                    let _ = connection.write_all(&garbage).await;
                    let _ = tokio::io::copy(&mut connection, &mut tokio::io::sink()).await;
                    done.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        background
    }
}

impl Drop for BackgroundLoad {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        let (done, took) = (self.done.load(Ordering::Relaxed), self.begun.elapsed());
        println!("{done} {} in {took:.1?}", self.what);
    }
}
