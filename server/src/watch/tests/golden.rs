//! Runs the scripts in `server/testscripts/watch`, one for each behaviour. Blank lines separate the
//! blocks of a script, and `---` separates the statements of a block from their expected output.
//! `UPDATE=1` rewrites the expected output. Review the diff before you commit it.
//!
//! ```text
//! open STREAM [hasleader]      close STREAM
//! create STREAM RANGE [rev=N] [id=N] [prev_kv] [noput] [nodelete] [fragment] [progress]
//! create-at N STREAM RANGE ..  a create request that has read revision N
//! cancel STREAM ID             progress STREAM           tick STREAM
//! publish [N]                  the hub receives N batches, or all
//! lag                          the feed drops everything that the hub has not received
//! history [N]                  a turn of history with at most N revisions
//! read STREAM [N]              the client reads N responses, or all
//! leaderless   stop   counts
//! ```
//!
//! `RANGE` is `KEY`, `KEY..END` or `KEY..`. All other statements belong to the script language of
//! `storage` (`put`, `delete`, `txn`, `chunk`, `compact`).

use super::*;
use crate::watch::registry::{Form, Selector};
use std::{collections::BTreeMap, env, fmt::Write, fs, path::Path};
use sternpost_proto::mvccpb;

/// Limits that are small enough for a script to fill a queue and to split a response.
const LIMITS: Limits = Limits {
    queue_bytes: 1000,
    long_queue_bytes: 0,
    long_queue_revisions: 0,
    merged_bytes: 1000,
    fragment_bytes: 200,
};

struct Script {
    world: World,
    streams: BTreeMap<String, SessionKey>,
}

impl Script {
    fn run(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut output = String::new();
        match words.as_slice() {
            [] | ["#", ..] => {}
            ["open", name, rest @ ..] => {
                let key = self
                    .world
                    .delivery
                    .open(rest.contains(&"hasleader"), Default::default());
                self.streams.insert((*name).to_owned(), key);
            }
            ["close", name] => {
                let key = self.streams.remove(*name).expect("an open stream");
                self.world.close(key);
            }
            ["create", name, range, options @ ..] => {
                self.world
                    .create(self.streams[*name], create_request(range, options));
            }
            ["create-at", revision, name, range, options @ ..] => {
                let (key, request) = (self.streams[*name], create_request(range, options));
                let (delivery, permission) = (&mut self.world.delivery, Ok(Permission::system()));
                delivery.create(key, permission, request, number(revision));
            }
            ["cancel", name, id] => {
                let revision = self.world.revision();
                self.world
                    .delivery
                    .cancel(self.streams[*name], number(id), revision);
            }
            ["progress", name] => {
                let revision = self.world.revision();
                self.world.delivery.progress(self.streams[*name], revision);
            }
            ["tick", name] => self.world.delivery.tick(self.streams[*name]),
            ["publish"] => while self.world.publish() {},
            ["publish", count] => {
                (0..number(count)).for_each(|_| assert!(self.world.publish(), "the feed is empty"))
            }
            ["lag"] => self.world.lag(),
            ["history", rest @ ..] => {
                output = self.history(rest.first().map_or(1000, |count| number(count)))
            }
            ["read", name, rest @ ..] => {
                output = self.read(name, rest.first().map_or(i64::MAX, |count| number(count)))
            }
            ["leaderless"] => self.world.delivery.end_leaderless(),
            ["stop"] => self.world.delivery.end_all(End::Stopped),
            ["counts"] => writeln!(output, "{:?}", self.world.delivery.counts()).expect("a string"),
            _ => drop(self.world.write(line)),
        }
        output
    }

    fn history(&mut self, revisions_max: i64) -> String {
        let Some(turn) = self
            .world
            .read_history(usize::try_from(revisions_max).expect("a count"))
        else {
            return "no watcher is catching up\n".to_owned();
        };
        self.world.serve(&turn);
        format!("history {}..={}\n", turn.from, turn.to)
    }

    fn read(&mut self, name: &str, count: i64) -> String {
        let key = self.streams[name];
        let mut output = String::new();
        for _ in 0..count {
            match self.world.receive(key) {
                Some(Ok(response)) => output += &render(name, &response),
                Some(Err(end)) => return output + &format!("{name} ends: {end:?}\n"),
                None => break,
            }
        }
        if output.is_empty() {
            format!("{name} has nothing\n")
        } else {
            output
        }
    }
}

fn number(word: &str) -> i64 {
    word.parse()
        .unwrap_or_else(|_| panic!("{word} is not a number"))
}

fn create_request(range: &str, options: &[&str]) -> CreateRequest {
    let (key, end) = match range.split_once("..") {
        Some((key, "")) => (key, "\0"),
        Some((key, end)) => (key, end),
        None => (range, ""),
    };
    let key = if key == "\"\"" { "" } else { key };
    let value = |name: &str| {
        options
            .iter()
            .find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
            .map_or(0, number)
    };
    let has = |name: &str| options.contains(&name);
    CreateRequest {
        selector: Selector::parse(key.as_bytes(), end.as_bytes()),
        start_revision: value("rev"),
        watch_id: value("id"),
        form: Form {
            prev_kv: has("prev_kv"),
            skip_puts: has("noput"),
            skip_deletes: has("nodelete"),
            fragment: has("fragment"),
        },
        progress_notify: has("progress"),
        lost_until: None,
    }
}

fn render(name: &str, response: &pb::WatchResponse) -> String {
    let header = response.header.expect("always a header");
    assert_eq!(
        (header.cluster_id, header.member_id, header.raft_term),
        (1, 2, 3)
    );
    let mut output = format!(
        "{name} id {} revision {}",
        response.watch_id, header.revision
    );
    for (set, word) in [
        (response.created, "created"),
        (response.canceled, "canceled"),
        (response.fragment, "fragment"),
    ] {
        if set {
            output = output + " " + word;
        }
    }
    if response.compact_revision != 0 {
        write!(output, " compact_revision {}", response.compact_revision).expect("a string");
    }
    if !response.cancel_reason.is_empty() {
        write!(output, " because {:?}", response.cancel_reason).expect("a string");
    }
    output.push('\n');
    for event in &response.events {
        let kv = event.kv.as_ref().expect("always a pair");
        let kind = if event.r#type == i32::from(mvccpb::event::EventType::Put) {
            "put"
        } else {
            "delete"
        };
        write!(output, "  {kind} {}", pair(kv)).expect("a string");
        if let Some(previous) = &event.prev_kv {
            write!(output, ", before {}", pair(previous)).expect("a string");
        }
        output.push('\n');
    }
    output
}

/// The fields of a key-value pair that are set.
fn pair(kv: &mvccpb::KeyValue) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut output = text(&kv.key);
    if !kv.value.is_empty() {
        let value = text(&kv.value);
        output += &if value.len() > 20 {
            format!("={}... ({} bytes)", &value[..8], value.len())
        } else {
            format!("={value}")
        };
    }
    for (name, value) in [
        ("create", kv.create_revision),
        ("mod", kv.mod_revision),
        ("version", kv.version),
        ("lease", kv.lease),
    ] {
        if value != 0 {
            output += &format!(" {name} {value}");
        }
    }
    output
}

/// Runs a script and returns it with the current output.
fn replay(text: &str) -> String {
    let mut script = Script {
        world: World::new(LIMITS),
        streams: BTreeMap::new(),
    };
    let mut blocks = Vec::new();
    for block in text.split("\n\n") {
        let statements = block
            .split("---")
            .next()
            .expect("split gives one")
            .trim_end();
        let output: String = statements.lines().map(|line| script.run(line)).collect();
        blocks.push(format!("{statements}\n---\n{output}"));
    }
    blocks.join("\n")
}

#[test]
fn scripts_produce_their_expected_output() {
    let directory = Path::new("testscripts/watch");
    let entries = fs::read_dir(directory).expect("the scripts' directory");
    let mut paths: Vec<_> = entries
        .map(|entry| entry.expect("a directory entry").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {}", directory.display());
    for path in paths {
        let text = fs::read_to_string(&path).expect("a script");
        let actual = replay(&text);
        if env::var_os("UPDATE").is_some() {
            fs::write(&path, &actual).expect("the script is writable");
        } else {
            assert_eq!(actual, text, "{}", path.display());
        }
    }
}
