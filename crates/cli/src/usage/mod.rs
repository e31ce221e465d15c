//! `usage`: shows the space and traffic of each prefix, and the traffic of each client.

mod etcd;

use crate::{
    backup::runtime,
    failure::Failure,
    print::{self, length, row},
    progress::waiting,
    remote::{ClusterFlags, Endpoint, RemoteError},
};
use anyhow::anyhow;
use clap::Args;
use serde_json::{Value, json};
use sternpost_inspect::{merge_clients, parent};
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{PrefixUsage, UsageRequest, UsageResponse};

/// The table lists a single key if it holds this share of the displayed tree.
const HEAVY_PERCENT: u64 = 10;

/// Formats a key or a prefix.
type ShowKey = fn(&[u8]) -> String;

/// Show which prefixes take up a cluster's space, and which clients use it
///
/// The column SIZE counts current keys and values. HELD also counts old revisions that are not
/// compacted yet. Request rates and the client list require --sternpost-usage on the server. The
/// client list covers all endpoints. The read rates cover only the first endpoint that responds. If
/// the server is etcd, the command downloads all keys and values with the prefix, and shows only
/// SIZE and KEYS.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} usage --endpoints 10.0.0.1:2379
  {bin} usage /registry/pods/ --depth 1
  {bin} usage --clients -w json")]
pub struct Usage {
    /// Prefix at the root of the displayed tree
    #[arg(value_name = "PREFIX", conflicts_with = "prefix")]
    root: Option<String>,
    /// The same as the argument PREFIX
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Number of levels of the tree to show, counted from the first level that branches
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
        let show: ShowKey = if self.cluster.is_hex().map_err(Failure::work)? {
            hex
        } else {
            escape
        };
        let mut root = self.root.as_ref().unwrap_or(&self.prefix).clone();
        if !root.is_empty() && !root.ends_with('/') {
            root.push('/');
        }
        let usage =
            runtime().and_then(|it| it.block_on(waiting("counting keys", self.fetch(&root))));
        let usage = usage.map_err(Failure::work)?;
        let Some(root) = usage.prefixes.iter().find(|it| it.prefix == root) else {
            return Err(Failure::Work(format!(
                "{root:?} has no keys, or is too small or too deep to be counted separately"
            )));
        };
        let tree = self.tree(&usage, root, 0, self.depth);
        Ok(match form {
            "json" => format!("{}\n", self.json(&usage, &tree, show)),
            _ if self.clients => self.client_table(&usage),
            _ => prefix_table(&usage, &tree, show),
        })
    }

    /// Asks the endpoints in turn, until one answers. For the clients, asks all of them.
    async fn fetch(&self, root: &str) -> anyhow::Result<UsageResponse> {
        let cluster = self.cluster.open()?;
        let recount = !self.cached && !self.clients;
        let (mut errors, mut answers) = (Vec::new(), Vec::<UsageResponse>::new());
        for url in &cluster.urls {
            let endpoint = Endpoint::new(&cluster, url);
            let usage = match endpoint.usage(UsageRequest { recount }).await {
                Err(RemoteError::Unimplemented) if recount => {
                    etcd::count(&endpoint, root.as_bytes()).await
                }
                Err(RemoteError::Unimplemented) => {
                    let why = "etcd keeps no statistics for --clients or --cached: omit the flag";
                    endpoint
                        .status()
                        .await
                        .and(Err(RemoteError::Failed(why.to_owned())))
                }
                other => other,
            };
            match usage {
                Ok(usage) if !self.clients => return Ok(usage),
                Ok(usage)
                    if usage.member_id != 0
                        && answers.iter().any(|it| it.member_id == usage.member_id) => {}
                Ok(usage) if usage.window_millis == 0 && usage.clients.is_empty() => {
                    errors.push(format!("{url}: the server has no client statistics: start it with --sternpost-usage"));
                }
                Ok(usage) => answers.push(usage),
                Err(error) => errors.push(format!("{url}: {error}")),
            }
        }
        let clients = merge_clients(answers.iter().flat_map(|it| it.clients.clone()));
        let first = answers
            .into_iter()
            .next()
            .ok_or_else(|| anyhow!(errors.join("; ")))?;
        for error in errors {
            eprintln!("The clients of a member are missing: {error}");
        }
        Ok(UsageResponse { clients, ..first })
    }

    /// Lists a prefix and its descendants, each with its level in the tree. Levels above the first
    /// branch don't count towards `depth`.
    fn tree<'a>(
        &self,
        usage: &'a UsageResponse,
        root: &'a PrefixUsage,
        level: usize,
        depth: usize,
    ) -> Vec<(usize, &'a PrefixUsage)> {
        let children = usage
            .prefixes
            .iter()
            .filter(|it| parent(&it.prefix) == Some(&root.prefix));
        let shown = children.take(if depth > 0 { self.top } else { 0 });
        let below = shown.flat_map(|child| {
            let is_trunk = depth == self.depth && weight(child) == weight(root);
            self.tree(usage, child, level + 1, depth - usize::from(!is_trunk))
        });
        std::iter::once((level, root)).chain(below).collect()
    }

    fn json(&self, usage: &UsageResponse, tree: &[(usize, &PrefixUsage)], show: ShowKey) -> Value {
        let prefixes = tree.iter().map(|(_, it)| json!({
            "prefix": show(&it.prefix), "resource": it.resource, "keys": it.keys, "bytes": it.bytes,
            "revisions": history(it, it.revisions), "heldBytes": history(it, it.held_bytes),
            "writesPerSecond": rate(usage, it.writes), "readsPerSecond": rate(usage, it.reads),
        }));
        let heavy = usage.heavy_keys.iter().map(|it| {
            json!({
                "key": show(&it.prefix), "bytes": it.bytes,
                "revisions": history(it, it.revisions), "heldBytes": history(it, it.held_bytes),
            })
        });
        let clients = usage.clients.iter().take(self.top).map(|it| json!({
            "client": it.client, "requests": it.requests, "errors": it.errors, "watches": it.watches,
            "receivedBytes": it.received_bytes, "sentBytes": it.sent_bytes,
        }));
        let largest = usage
            .largest_keys
            .iter()
            .map(|it| json!({"key": show(&it.key), "bytes": it.bytes}));
        json!({
            "revision": usage.revision, "truncated": usage.truncated, "prefixes": Value::from_iter(prefixes),
            "heavyKeys": Value::from_iter(heavy),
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

fn prefix_table(usage: &UsageResponse, tree: &[(usize, &PrefixUsage)], show: ShowKey) -> String {
    let mut table = row(
        &["HELD", "REVISIONS", "SIZE", "KEYS", "WRITES/S", "READS/S"],
        "PREFIX",
    );
    let heavy = usage
        .heavy_keys
        .iter()
        .filter(|key| weight(key) * 100 >= weight(tree[0].1) * HEAVY_PERCENT);
    for (nth, (level, it)) in tree.iter().enumerate() {
        let name = match (show(&it.prefix), &it.resource) {
            (prefix, _) if prefix.is_empty() => format!("all keys at revision {}", usage.revision),
            (prefix, resource) if prefix.contains(resource) => prefix,
            (prefix, resource) => format!("{prefix} ({resource})"),
        };
        let indent = "  ".repeat(*level);
        let rates = [it.writes, it.reads].map(|count| rate(usage, count));
        table += &prefix_row(it, rates, &format!("{indent}{name}"));
        for key in heavy.clone() {
            if tree
                .iter()
                .rposition(|(_, above)| key.prefix.starts_with(&above.prefix))
                == Some(nth)
            {
                table += &prefix_row(
                    key,
                    [None; 2],
                    &format!("{indent}  {} (key)", show(&key.prefix)),
                );
            }
        }
    }
    table
}

fn prefix_row(it: &PrefixUsage, rates: [Option<f64>; 2], name: &str) -> String {
    let [writes, reads] = rates.map(|rate| rate.map(|rate| format!("{rate:.1}")));
    let cells = [
        history(it, length(it.held_bytes)),
        history(it, it.revisions.to_string()),
        Some(length(it.bytes)),
        Some(it.keys.to_string()),
        writes,
        reads,
    ];
    row(
        &cells.each_ref().map(|cell| cell.as_deref().unwrap_or("-")),
        name,
    )
}

/// Returns `figure` if revisions were counted. etcd's API shows only the current keys.
fn history<T>(it: &PrefixUsage, figure: T) -> Option<T> {
    (it.revisions > 0 || it.keys == 0).then_some(figure)
}

fn weight(it: &PrefixUsage) -> u64 {
    it.held_bytes.max(it.bytes)
}

fn hex(key: &[u8]) -> String {
    key.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}

fn rate(usage: &UsageResponse, count: u64) -> Option<f64> {
    (usage.window_millis > 0).then(|| count as f64 * 1000. / usage.window_millis as f64)
}
