//! `usage`: shows the space and traffic of each prefix, and the traffic of each client.

use crate::{
    backup::runtime,
    failure::Failure,
    print::{self, length},
    progress::waiting,
    source::ClusterFlags,
};
use clap::Args;
use serde_json::{Value, json};
use sternpost_datadir::migrate::Inspector;
use sternpost_inspect::{escape, parent};
use sternpost_proto::sternpostpb::{PrefixUsage, UsageRequest, UsageResponse};

/// Shows which prefixes take up space in a running cluster, and which clients use the cluster
///
/// SIZE counts current keys and values; HELD also counts uncompacted revisions. Request rates and
/// the client list require --sternpost-usage on the server. The read rates and the client list
/// cover only the first endpoint that responds.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} usage --endpoints 10.0.0.1:2379
  {bin} usage --prefix /registry/pods/ --depth 1
  {bin} usage --clients -w json")]
pub struct Usage {
    /// Prefix at the root of the displayed tree
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Number of levels to show below --prefix
    #[arg(long, default_value_t = 3)]
    depth: usize,
    /// Maximum number of child prefixes to show per prefix, or of clients with --clients
    #[arg(long, default_value_t = 20)]
    top: usize,
    /// List clients instead of prefixes
    #[arg(long)]
    clients: bool,
    /// Show the result of the last background count instead of counting now
    #[arg(long)]
    cached: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Usage {
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let usage = self.fetch().map_err(Failure::Work)?;
        if self.clients && usage.window_millis == 0 && usage.clients.is_empty() {
            return Err(Failure::Work(
                "the server has no client statistics: start it with --sternpost-usage".to_owned(),
            ));
        }
        let mut root = self.prefix.clone();
        if !root.is_empty() && !root.ends_with('/') {
            root.push('/');
        }
        let Some(root) = usage.prefixes.iter().find(|it| it.prefix == root) else {
            return Err(Failure::Work(format!(
                "{root:?} has no keys, or is too small or too deep to be counted separately"
            )));
        };
        let tree = self.tree(&usage, root, 0);
        Ok(match form {
            "json" => format!("{}\n", self.json(&usage, &tree)),
            _ if self.clients => self.client_table(&usage),
            _ => prefix_table(&usage, &tree),
        })
    }

    fn fetch(&self) -> Result<UsageResponse, String> {
        let options = self.cluster.options()?;
        let recount = !self.cached && !self.clients;
        let usage = runtime()?.block_on(async {
            let inspector = Inspector::new(&options, options.urls.clone())?;
            waiting("counting keys", inspector.usage(UsageRequest { recount })).await
        });
        usage.map_err(|error| format!("{}: {error}", options.urls.join(",")))
    }

    /// Lists a prefix and its descendants, each with its level in the tree.
    fn tree<'a>(
        &self,
        usage: &'a UsageResponse,
        root: &'a PrefixUsage,
        level: usize,
    ) -> Vec<(usize, &'a PrefixUsage)> {
        let children = usage
            .prefixes
            .iter()
            .filter(|it| parent(&it.prefix) == Some(&root.prefix));
        let shown = children.take(if level < self.depth { self.top } else { 0 });
        let below = shown.flat_map(|child| self.tree(usage, child, level + 1));
        std::iter::once((level, root)).chain(below).collect()
    }

    fn json(&self, usage: &UsageResponse, tree: &[(usize, &PrefixUsage)]) -> Value {
        let prefixes = tree.iter().map(|(_, it)| json!({
            "prefix": escape(&it.prefix), "resource": it.resource, "keys": it.keys, "bytes": it.bytes,
            "revisions": it.revisions, "heldBytes": it.held_bytes,
            "writesPerSecond": rate(usage, it.writes), "readsPerSecond": rate(usage, it.reads),
        }));
        let clients = usage.clients.iter().take(self.top).map(|it| json!({
            "client": it.client, "requests": it.requests, "errors": it.errors, "watches": it.watches,
            "receivedBytes": it.received_bytes, "sentBytes": it.sent_bytes,
        }));
        let largest = usage
            .largest_keys
            .iter()
            .map(|it| json!({"key": escape(&it.key), "bytes": it.bytes}));
        json!({
            "revision": usage.revision, "truncated": usage.truncated, "prefixes": Value::from_iter(prefixes),
            "largestKeys": Value::from_iter(largest), "clients": Value::from_iter(clients),
        })
    }

    fn client_table(&self, usage: &UsageResponse) -> String {
        let rows = usage.clients.iter().take(self.top).map(|it| {
            let [requests, errors, watches] =
                [it.requests, it.errors, it.watches].map(|it| it.to_string());
            row(
                &[
                    &requests,
                    &errors,
                    &length(it.received_bytes),
                    &length(it.sent_bytes),
                    &watches,
                ],
                &it.client,
            )
        });
        row(
            &["REQUESTS", "ERRORS", "RECEIVED", "SENT", "WATCHES"],
            "CLIENT",
        ) + &rows.collect::<String>()
    }
}

fn prefix_table(usage: &UsageResponse, tree: &[(usize, &PrefixUsage)]) -> String {
    let rows = tree.iter().map(|(level, it)| {
        let [writes, reads] = [it.writes, it.reads]
            .map(|count| rate(usage, count).map_or("-".to_owned(), |rate| format!("{rate:.1}")));
        let name = match (escape(&it.prefix), &it.resource) {
            (prefix, _) if prefix.is_empty() => format!("all keys at revision {}", usage.revision),
            (prefix, resource) if prefix.contains(resource) => prefix,
            (prefix, resource) => format!("{prefix} ({resource})"),
        };
        let cells = [
            &length(it.held_bytes),
            &it.revisions.to_string(),
            &length(it.bytes),
            &it.keys.to_string(),
            &writes,
            &reads,
        ];
        row(&cells.map(String::as_str), &("  ".repeat(*level) + &name))
    });
    row(
        &["HELD", "REVISIONS", "SIZE", "KEYS", "WRITES/S", "READS/S"],
        "PREFIX",
    ) + &rows.collect::<String>()
}

fn rate(usage: &UsageResponse, count: u64) -> Option<f64> {
    (usage.window_millis > 0).then(|| count as f64 * 1000. / usage.window_millis as f64)
}

/// Formats a table row. The name is the last column, because its width is unknown.
fn row(numbers: &[&str], name: &str) -> String {
    let numbers: Vec<String> = numbers
        .iter()
        .map(|number| format!("{number:>9}"))
        .collect();
    format!("{}  {name}\n", numbers.join(" "))
}
