//! The real Kubernetes API server on each store: its clients create, update and delete config maps,
//! and patch leases. Unlike `objects`, this includes the API server's watches and its pauses between
//! requests.

use crate::budget::{Check, Limit, number};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{Latencies, ReadValue, median_of};
use bytes::Bytes;
use h2::client::SendRequest;
use http::{Method, Request};
use std::time::Instant;
use sternpost_conformance::kubernetes::api_server::{ApiServer, TOKEN};
use sternpost_conformance::target::{Kind, Target};
use sternpost_conformance::usage;
use tokio::task::JoinSet;

const CLIENTS: u64 = 20;
const OBJECTS: u64 = 2000;
/// A step takes only a second or two, so a median needs more rounds than in other sections.
const ROUNDS: usize = 9;
const NAMESPACES: &str = "/api/v1/namespaces";
const CONFIG_MAPS: &str = "/api/v1/namespaces/bench/configmaps";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/bench/leases";

/// The method, path and body of a request.
type Call = (Method, String, String);
/// Builds the request for the object with this number.
type Step = fn(u64) -> Call;

/// The steps, in the order in which they run.
const STEPS: [(&str, Step); 4] = [
    ("creates", |number| {
        (
            Method::POST,
            CONFIG_MAPS.to_owned(),
            config_map(number, 'a'),
        )
    }),
    ("updates", |number| {
        let path = format!("{CONFIG_MAPS}/o{number}");
        (Method::PUT, path, config_map(number, 'b'))
    }),
    ("lease patches", |number| {
        let patch = format!(r#"{{"spec":{{"holderIdentity":"node-{number}"}}}}"#);
        (
            Method::PATCH,
            format!("{LEASES}/o{}", number % CLIENTS),
            patch,
        )
    }),
    ("deletions", |number| {
        (
            Method::DELETE,
            format!("{CONFIG_MAPS}/o{number}"),
            String::new(),
        )
    }),
];

/// The measurements of one step.
#[derive(Clone, Copy, Debug)]
struct Figures {
    per_sec: f64,
    cpu_us: f64,
    api_server_cpu_us: f64,
    p99: f64,
}

/// Measures both stores in turn.
pub async fn section(options: &Options) -> Section {
    let objects = options.keys.unwrap_or(OBJECTS);
    let mut samples = STEPS.map(|_| [Vec::new(), Vec::new()]);
    let mut version = String::new();
    for _ in 0..options.rounds.unwrap_or(ROUNDS) {
        for (side, kind) in [Kind::Etcd, Kind::Sternpost].into_iter().enumerate() {
            let store = Target::fresh(kind);
            let url = store.credentials().url(store.endpoint());
            let server = ApiServer::start(&[format!("--etcd-servers={url}")]);
            version = server.version();
            let client = Client::prepare(&server).await;
            for ((name, step), samples) in STEPS.iter().zip(&mut samples) {
                let figures = client
                    .run([store.pid(), server.pid()], *step, objects)
                    .await;
                println!("{name} {}: {figures:.2?}", kind.name());
                samples[side].push(figures);
            }
        }
    }
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for ((name, _), sides) in STEPS.iter().zip(&samples) {
        let both = |of: ReadValue<Figures>| sides.each_ref().map(|all| median_of(all, of));
        let (cpu, rate, p99) = (
            both(|it| it.cpu_us),
            both(|it| it.per_sec),
            both(|it| it.p99),
        );
        let own = number(both(|it| it.api_server_cpu_us)[1]);
        rows.push(Row {
            name: "api-server",
            load: format!("kube-apiserver {version}, {CLIENTS} clients: {name}"),
            cpu: format!(
                "{}; the API server {own} µs",
                compare(cpu[0], cpu[1], " µs")
            ),
            throughput: compare(rate[0], rate[1], "/s"),
            p99: compare(p99[0], p99[1], " ms"),
            ..Row::default()
        });
        let what = |figure| format!("API server, {name}: {figure}");
        checks.push(Check::ratio(
            &what("CPU"),
            cpu[1],
            cpu[0],
            Limit::AtMost(0.4),
        ));
        checks.push(Check::ratio(
            &what("ops/s"),
            rate[1],
            rate[0],
            Limit::AtLeast(1.2),
        ));
    }
    Section {
        title: "The Kubernetes API server".to_owned(),
        text: rows
            .iter()
            .map(|row| format!("- {}: {}, {}\n", row.load, row.cpu, row.throughput))
            .collect(),
        rows,
        checks,
    }
}

fn named(name: &str) -> String {
    format!(r#"{{"metadata":{{"name":"{name}"}}}}"#)
}

fn config_map(number: u64, letter: char) -> String {
    let text = letter.to_string().repeat(1000);
    format!(r#"{{"metadata":{{"name":"o{number}"}},"data":{{"text":"{text}"}}}}"#)
}

/// An HTTP/2 connection to the API server.
#[derive(Clone)]
struct Client(SendRequest<Bytes>);

impl Client {
    /// Connects, and creates the namespace and a lease for each client.
    async fn prepare(server: &ApiServer) -> Self {
        let handshake = h2::client::handshake(server.dial().await).await;
        let (sender, connection) = handshake.expect("the API server speaks HTTP/2");
        tokio::spawn(connection);
        let client = Self(sender);
        client
            .send((Method::POST, NAMESPACES.to_owned(), named("bench")))
            .await;
        for number in 0..CLIENTS {
            let lease = named(&format!("o{number}"));
            client.send((Method::POST, LEASES.to_owned(), lease)).await;
        }
        client
    }

    /// Runs a step with all clients. `pids` are those of the store and the API server.
    async fn run(&self, pids: [u32; 2], step: Step, objects: u64) -> Figures {
        let (before, begun) = (pids.map(usage::cpu_secs), Instant::now());
        let mut clients = JoinSet::new();
        for first in 0..CLIENTS {
            let client = self.clone();
            clients.spawn(async move {
                let mut latencies = Latencies::default();
                for number in (first..objects).step_by(CLIENTS as usize) {
                    let sent = Instant::now();
                    client.send(step(number)).await;
                    latencies.push(sent.elapsed());
                }
                latencies
            });
        }
        let mut latencies = Latencies::default();
        for one in clients.join_all().await {
            latencies.merge(&one);
        }
        let cpu_us = |nth: usize| (usage::cpu_secs(pids[nth]) - before[nth]) * 1e6 / objects as f64;
        Figures {
            per_sec: objects as f64 / begun.elapsed().as_secs_f64(),
            cpu_us: cpu_us(0),
            api_server_cpu_us: cpu_us(1),
            p99: latencies.quantile_ms(0.99),
        }
    }

    async fn send(&self, (method, path, body): Call) {
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("https://localhost{path}"))
            .header("authorization", format!("Bearer {TOKEN}"))
            .header("content-type", content_type)
            .body(());
        let response = async {
            let mut sender = self.0.clone().ready().await?;
            let (response, mut stream) =
                sender.send_request(request.expect("it is valid"), false)?;
            stream.send_data(body.into(), true)?;
            let mut response = response.await?;
            while let Some(data) = response.body_mut().data().await {
                response
                    .body_mut()
                    .flow_control()
                    .release_capacity(data?.len())?;
            }
            Ok::<_, h2::Error>(response.status())
        };
        let status = response.await.expect("the API server responds");
        assert!(status.is_success(), "{path}: {status}");
    }
}
