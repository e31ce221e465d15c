//! Runs etcdctl scripts on two clusters and compares the output. The scripts have the same commands
//! as those for a single member, plus control commands that start with `@`:
//!
//! | line | meaning |
//! |---|---|
//! | `@ at m2`, `@ at all` | sets the endpoints for the following commands |
//! | `@ leader m1` | transfers the leadership to this member |
//! | `@ kill m3` | sends SIGKILL |
//! | `@ start m3` | restarts the member on its data and waits until it is healthy |
//! | `@ join m4` | starts a member that was added |
//! | `@ rejoin m3` | starts a member without data as a new member of the current cluster |
//! | `@ caught-up m4` | waits until the member has applied all entries of the leader |
//! | `@ empty m3` | deletes the member's data |
//! | `@ ended m4` | waits until the member exits, and compares the exit status |
//!
//! `m1.id`, `m1.peer` and `m1.client` are placeholders for a member's id and URLs. A command that
//! ends with `eventually` is repeated until it succeeds. If a command ends with `=> m4.id`, the
//! first id in its output becomes the id of the new member `m4`.

use super::mask::{self, Identity};
use super::run::{self, Output};
use super::script::{self, Step};
use crate::cluster::{Cluster, START_LIMIT};
use crate::wait;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Instant;
use sternpost_proto::etcdserverpb as pb;
use tokio::runtime::Runtime;

/// The first word of a control command.
const MARK: &str = "@";
/// The last word of a command that is repeated until it succeeds.
const EVENTUALLY: &str = "eventually";

/// Runs a script on both clusters, and returns a report for each command whose output differs.
///
/// # Panics
/// When a control command is invalid, or a member doesn't start or stop as the script expects.
#[must_use]
pub fn differences(script: &str, clusters: [&mut Cluster; 2]) -> Vec<String> {
    let steps = script::parse(script);
    let [one, other] = clusters;
    let names = [one.name(), other.name()];
    let (left, right) = std::thread::scope(|scope| {
        let right = scope.spawn(|| Side::new(other).run(&steps));
        let left = Side::new(one).run(&steps);
        match right.join() {
            Ok(right) => (left, right),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    });
    let mut reports = Vec::new();
    for ((step, left), right) in steps.iter().zip(&left).zip(&right) {
        if left != right {
            let mut report = format!("line {}: {}\n", step.line, step.words.join(" "));
            let _ = writeln!(report, "--- {}:\n{left}", names[0]);
            let _ = writeln!(report, "--- {}:\n{right}", names[1]);
            reports.push(report);
        }
    }
    reports
}

/// A cluster, and the names that the script has defined on it.
struct Side<'a> {
    cluster: &'a mut Cluster,
    runtime: Runtime,
    at: String,
    ids: BTreeMap<String, String>,
    cluster_id: u64,
}

impl<'a> Side<'a> {
    fn new(cluster: &'a mut Cluster) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime starts");
        let mut side = Self {
            at: cluster.endpoint(0).to_owned(),
            cluster,
            runtime,
            ids: BTreeMap::new(),
            cluster_id: 0,
        };
        for nth in 0..side.cluster.size() {
            let status = side.runtime.block_on(side.settled(nth));
            let header = status.header.expect("an answer has a header");
            side.cluster_id = header.cluster_id;
            let name = format!("{}.id", side.cluster.member(nth).name());
            side.ids.insert(name, format!("{:x}", header.member_id));
        }
        side
    }

    fn run(mut self, steps: &[Step]) -> Vec<Output> {
        let outputs = steps.iter().map(|step| {
            let begun = Instant::now();
            let output = self.step(step);
            // Visible if the test fails, or with `--nocapture`.
            println!(
                "{} {:?} {}: {}\n{output}",
                self.cluster.name(),
                begun.elapsed(),
                step.line,
                step.words.join(" ")
            );
            output
        });
        outputs.collect()
    }

    fn step(&mut self, step: &Step) -> Output {
        if step.words[0] == MARK {
            return self.act(&step.words[1], &step.words[2]);
        }
        let mut words: Vec<String> = step.words.iter().map(|word| self.named(word)).collect();
        let eventually = words.last().is_some_and(|word| word == EVENTUALLY);
        if eventually {
            words.pop();
        }
        let deadline = Instant::now() + START_LIMIT;
        let raw = loop {
            let raw = run::etcdctl(&self.at, &words, &step.stdin, step.until_lines);
            if !eventually || raw.end == "0" || Instant::now() > deadline {
                break raw;
            }
            std::thread::park_timeout(std::time::Duration::from_millis(100));
        };
        if let Some(name) = &step.bind {
            let id = mask::first_id(&raw.stdout).unwrap_or_default();
            self.ids
                .insert(name.clone(), id.trim_start_matches('0').to_owned());
        }
        let masked = mask::apply(&self.identity(), &BTreeMap::new(), raw);
        in_order(masked)
    }

    /// Replaces placeholders such as `m1.id` in a word by this cluster's ids and URLs.
    fn named(&self, word: &str) -> String {
        let mut word = word.to_owned();
        for (name, id) in &self.ids {
            word = word.replace(name, id);
        }
        for (value, name) in self.addresses() {
            word = word.replace(&name, &value);
        }
        word
    }

    fn identity(&self) -> Identity {
        let mut names = self.addresses();
        let ids = self.ids.iter().filter(|(_, id)| !id.is_empty());
        for (name, id) in ids {
            let number = u64::from_str_radix(id, 16).unwrap_or_default();
            names.push((number.to_string(), name.clone()));
            // Depending on the output format, etcdctl pads ids with zeros, with spaces, or not at
            // all.
            names.push((format!("{number:016x}"), name.clone()));
            // The leading space is part of the match, so that the space of a column separator is
            // not mistaken for padding.
            names.push((format!(" {number:>16x}"), format!(" {name}")));
            names.push((id.clone(), name.clone()));
        }
        names.push((self.cluster_id.to_string(), "CLUSTER".to_owned()));
        names.push((format!(" {:>16x}", self.cluster_id), " CLUSTER".to_owned()));
        names.push((format!("{:x}", self.cluster_id), "CLUSTER".to_owned()));
        Identity::known(names)
    }

    /// Returns each URL and address with its placeholder, including those of members that the
    /// script may add. URLs come first, because each URL contains an address.
    fn addresses(&self) -> Vec<(String, String)> {
        let mut names = Vec::new();
        for nth in 0..self.cluster.size() + 3 {
            let name = crate::cluster::member::name(nth);
            let (peer, client) = self.cluster.urls(nth);
            names.push((peer, format!("{name}.peer")));
            let address = client.trim_start_matches("http://").to_owned();
            names.push((client, format!("{name}.client")));
            names.push((address, format!("{name}.address")));
        }
        names
    }

    fn act(&mut self, verb: &str, name: &str) -> Output {
        let nth = self.cluster.position(name);
        match verb {
            "at" if name == "all" => self.at = self.cluster.endpoints(),
            "at" => self.at = self.cluster.endpoint(nth).to_owned(),
            "leader" => self.runtime.block_on(self.cluster.make_leader(nth)),
            "kill" => self.cluster.kill(nth),
            "start" => self.cluster.start(nth),
            "empty" => self.cluster.empty(nth),
            "join" => {
                let joined = self.runtime.block_on(self.cluster.join());
                assert_eq!(joined, nth, "members join in the order of their names");
                self.cluster.spawn(nth);
            }
            "rejoin" => {
                self.runtime.block_on(self.cluster.prepare_rejoin(nth));
                self.cluster.spawn(nth);
            }
            "caught-up" => self.runtime.block_on(self.wait_caught_up(nth)),
            "ended" => {
                let (status, _) = self.cluster.wait_end(nth);
                return Output {
                    end: status.to_string(),
                    ..Output::default()
                };
            }
            _ => panic!("unknown control command: {verb}"),
        }
        Output::default()
    }

    /// Waits until a member reports its storage version, and returns the member's status. etcd
    /// updates that version only every few seconds.
    async fn settled(&self, nth: usize) -> pb::StatusResponse {
        wait::until_async("a member's storage version", START_LIMIT, || async {
            let status = self.cluster.status(nth).await?;
            let (minor, _) = status.version.rsplit_once('.')?;
            let settled = status.storage_version == format!("{minor}.0");
            settled.then_some(status)
        })
        .await
    }

    async fn wait_caught_up(&self, nth: usize) {
        wait::until_async("a member that has caught up", START_LIMIT, || async {
            let mut most = 0;
            for other in self.cluster.running() {
                let status = self.cluster.status(other).await?;
                most = most.max(status.raft_index);
            }
            let own = self.cluster.status(nth).await?;
            (own.leader != 0 && own.raft_applied_index >= most).then_some(())
        })
        .await;
        self.settled(nth).await;
    }
}

/// Sorts the members in etcdctl's output by name. etcdctl sorts them by id, and the ids of added
/// members differ between clusters.
fn in_order(mut output: Output) -> Output {
    let mut text = String::new();
    for line in output.stdout.lines() {
        text.push_str(&list_in_order(line));
        text.push('\n');
    }
    // etcdctl prints no empty line between the header and the first member, so insert one.
    text = text.replacen("\"ID\" : ", "\n\"ID\" : ", 1);
    // The `fields` format has a block for each member, and an empty line follows each block. Other
    // formats have a line for each member.
    let separator = if text.contains("\n\n") { "\n\n" } else { "\n" };
    let mut parts: Vec<&str> = text.split_terminator(separator).collect();
    parts.sort_unstable();
    output.stdout = parts.join(separator) + separator;
    output
}

/// Sorts the objects of a JSON list, or the members in `CLUSTER="..."`.
fn list_in_order(line: &str) -> String {
    for (open, close, between) in [("[{", "}]", "},{"), ("CLUSTER=\"", "\"", ",")] {
        let Some((before, rest)) = line.split_once(open) else {
            continue;
        };
        let Some((inside, after)) = rest.rsplit_once(close) else {
            continue;
        };
        let mut items: Vec<&str> = inside.split(between).collect();
        items.sort_unstable();
        return format!("{before}{open}{}{close}{after}", items.join(between));
    }
    line.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_sorted_in_every_format() {
        assert_eq!(
            list_in_order(r#"{"members":[{"ID":2},{"ID":1}]}"#),
            r#"{"members":[{"ID":1},{"ID":2}]}"#
        );
        assert_eq!(
            list_in_order("ETCD_INITIAL_CLUSTER=\"b=2,a=1\""),
            "ETCD_INITIAL_CLUSTER=\"a=1,b=2\""
        );
        let output = Output {
            stdout: "\"A\" : 2\n\n\"A\" : 1\n\n".to_owned(),
            ..Output::default()
        };
        assert_eq!(in_order(output).stdout, "\"A\" : 1\n\n\"A\" : 2\n\n");
    }
}
