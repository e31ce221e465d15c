//! `top`: shows which clients cause the load on a running cluster.

use crate::{
    backup::runtime,
    failure::Failure,
    print::{self, length, row},
    remote::{ClusterFlags, RemoteCluster},
};
use anyhow::anyhow;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use std::{
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};
use sternpost_config::parse_duration;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{TrafficRequest, TrafficResponse, TrafficRow};

const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
const KEYS_SHOWN: usize = 5;

/// Show live rates of requests, bytes, errors and latency, and the hottest keys
///
/// One endpoint is enough to see all members, and no server flag is needed. In a terminal, the
/// table is refreshed until you press Ctrl-C. Otherwise, and with -w json, it is printed once. The
/// heaviest load comes first. WAITING counts the calls that have no response yet. To slow a client
/// down, pass its name from the column CLIENT or FROM to `limit set --client`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} top --endpoints 10.0.0.1:2379
  {bin} top --by prefix
  {bin} top -w json --interval 5s")]
pub struct Top {
    /// What a row of the table stands for
    #[arg(long, value_enum, default_value_t = Grouping::Flow)]
    by: Grouping,
    /// Length of one observation, at most 10s
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "2s")]
    interval: Duration,
    /// Maximum number of rows
    #[arg(long, default_value_t = 15)]
    top: usize,
    /// Print one observation, also in a terminal
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Grouping {
    /// The calls of one client to one method and prefix
    Flow,
    /// A client at one address
    Client,
    /// A method, such as Range
    Method,
    /// The first segment of the keys, or their Kubernetes resource
    Prefix,
}

impl Top {
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let watched = async { self.watch(&self.cluster.open()?, form).await };
        let output = runtime().and_then(|it| it.block_on(watched));
        output.map_err(Failure::work)
    }

    async fn watch(&self, cluster: &RemoteCluster, form: &str) -> anyhow::Result<String> {
        let request = TrafficRequest {
            window_millis: self.interval.as_millis() as u64,
        };
        let endpoints = cluster.endpoints();
        loop {
            let traffic = endpoints.ask(async |it| it.traffic(request).await).await?;
            if form == "json" {
                return Ok(format!("{}\n", self.json(&traffic)));
            }
            let table = self.table(&traffic);
            if self.once || !io::stdout().is_terminal() {
                return Ok(table);
            }
            let written = write!(io::stdout(), "{CLEAR_SCREEN}{table}");
            written.map_err(|error| anyhow!("can't write the output: {error}"))?;
        }
    }

    fn table(&self, traffic: &TrafficResponse) -> String {
        let (rows, heading) = match self.by {
            Grouping::Flow => (&traffic.flows, "CLIENT  FROM  METHOD  PREFIX"),
            Grouping::Client => (&traffic.clients, "CLIENT  FROM"),
            Grouping::Method => (&traffic.methods, "METHOD"),
            Grouping::Prefix => (&traffic.prefixes, "PREFIX"),
        };
        let mut text = row(
            &[
                "REQS/S", "ERRORS/S", "IN/S", "OUT/S", "MEAN MS", "MAX MS", "WAITING",
            ],
            heading,
        );
        text.extend(traffic.total.iter().map(|it| line(traffic, it, "all")));
        for it in rows.iter().take(self.top) {
            let names = [
                it.client.as_bytes(),
                it.address.as_bytes(),
                it.method.as_bytes(),
                &it.prefix[..],
            ];
            let names = names.into_iter().filter(|name| !name.is_empty());
            let names = Vec::from_iter(names.map(escape)).join("  ");
            text += &line(
                traffic,
                it,
                if names.is_empty() { "(none)" } else { &names },
            );
        }
        text += &format!("\n{}", row(&["REQS/S"], "HOTTEST KEYS"));
        for it in traffic.keys.iter().take(KEYS_SHOWN) {
            text += &row(
                &[&format!("{:.1}", rate(traffic, it.requests))],
                &escape(&it.key),
            );
        }
        for name in &traffic.silent_members {
            let name = escape(name.as_bytes());
            text += &format!("\nThe calls to {name} are missing: it is down, or runs etcd.\n");
        }
        text
    }

    fn json(&self, traffic: &TrafficResponse) -> Value {
        let one = |it: &TrafficRow| {
            json!({
                "client": it.client, "address": it.address, "method": it.method, "prefix": escape(&it.prefix),
                "requestsPerSecond": rate(traffic, it.requests), "errorsPerSecond": rate(traffic, it.errors),
                "receivedBytesPerSecond": rate(traffic, it.received_bytes),
                "sentBytesPerSecond": rate(traffic, it.sent_bytes),
                "meanMillis": mean_millis(it), "maxMillis": it.slowest_micros as f64 / 1000.,
                "waiting": it.waiting,
            })
        };
        let list = |rows: &[TrafficRow]| Value::from_iter(rows.iter().take(self.top).map(one));
        let keys = traffic.keys.iter().take(self.top);
        let keys = keys.map(
            |it| json!({"key": escape(&it.key), "requestsPerSecond": rate(traffic, it.requests)}),
        );
        json!({
            "windowMillis": traffic.window_millis, "total": traffic.total.as_ref().map(one),
            "flows": list(&traffic.flows), "clients": list(&traffic.clients),
            "methods": list(&traffic.methods), "prefixes": list(&traffic.prefixes),
            "keys": Value::from_iter(keys), "silentMembers": traffic.silent_members,
        })
    }
}

fn line(traffic: &TrafficResponse, it: &TrafficRow, names: &str) -> String {
    let cells = [
        format!("{:.1}", rate(traffic, it.requests)),
        format!("{:.1}", rate(traffic, it.errors)),
        length(rate(traffic, it.received_bytes) as u64),
        length(rate(traffic, it.sent_bytes) as u64),
        format!("{:.1}", mean_millis(it)),
        format!("{:.1}", it.slowest_micros as f64 / 1000.),
        it.waiting.to_string(),
    ];
    row(&cells.each_ref().map(String::as_str), names)
}

fn rate(traffic: &TrafficResponse, count: u64) -> f64 {
    count as f64 * 1000. / traffic.window_millis.max(1) as f64
}

fn mean_millis(it: &TrafficRow) -> f64 {
    it.micros as f64 / 1000. / it.requests.max(1) as f64
}
