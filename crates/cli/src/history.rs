//! `history`: lists the revisions that changed some keys.

use crate::{
    backup::{runtime, text_field},
    failure::Failure,
    past::{ArchiveFlags, Change, Keys, Live},
    print::{self, Field},
    progress::counting,
    remote::{ClusterFlags, KeyError},
};
use clap::Args;
use std::{collections::VecDeque, ffi::OsString, num::NonZeroUsize, os::unix::ffi::OsStrExt as _};
use sternpost_backup::format_time;
use sternpost_process::text::escape;

/// How many keys of a revision are named.
const KEYS_NAMED: usize = 3;

/// List the changes of a key or a prefix, newest first, with deleted keys
///
/// Each line is a revision that `undo` can revert. It shows how many of the selected keys were put
/// and deleted, how many keys the revision changed in the whole store, and the first keys. With
/// --url, the list includes what is compacted, and the times that the backups have recorded.
/// Without --url, it also works with etcd.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  {bin} history /config/color
  {bin} history --prefix /registry/deployments/ --url s3://backups/etcd")]
pub struct History {
    /// The key, or with --prefix the beginning of the keys
    #[arg(value_name = "KEY")]
    name: OsString,
    /// Select all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Number of revisions to list
    #[arg(long, value_name = "COUNT", default_value = "50")]
    limit: NonZeroUsize,
    #[command(flatten)]
    archive: ArchiveFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl History {
    /// Runs the command.
    pub fn run(&self, form: &str) -> Result<String, Failure> {
        print::check(form)?;
        let keys = match (self.name.as_bytes().to_vec(), self.prefix) {
            (prefix, true) => Keys::Prefix(prefix),
            (key, false) if !key.is_empty() => Keys::One(key),
            _ => return Err(Failure::Arguments("the key is empty: add --prefix".into())),
        };
        let list = self.list(keys).map_err(Failure::work)?;
        match (list.older, list.revisions.len()) {
            (0, 0) if self.prefix => eprintln!("no changes found"),
            (0, 0) => eprintln!("no changes of this key: --prefix selects all that begin with it"),
            (0, _) => {}
            (older, _) => eprintln!("{older} earlier revisions are left out: raise --limit"),
        }
        let rows = list.revisions.iter().rev().map(Revision::fields);
        print::rows(form, &rows.collect::<Vec<_>>())
    }

    fn list(&self, keys: Keys) -> anyhow::Result<List> {
        let (cluster, runtime) = (self.cluster.open()?, runtime()?);
        let live = runtime.block_on(Live::connect(&cluster))?;
        let now = runtime.block_on(live.probe(&keys, 0))?;
        let mut list = List::new(keys, self.limit.get());
        let mut from = 1;
        if self.archive.is_set() {
            let keys = list.keys.clone();
            let span = self
                .archive
                .read(&runtime, &live, &keys, 0, |change, millis| {
                    list.add(&change, millis);
                    Ok(())
                })?;
            list.drop_before(span.first);
            if span.has_parted {
                eprintln!(
                    "the backups after revision {} are left out: they aren't known to be this cluster's history",
                    span.last
                );
            }
            from = span.last + 1;
        }
        runtime.block_on(list.add_live(&live, from, now.revision))?;
        Ok(list)
    }
}

/// What one revision has changed.
#[derive(Debug, Default)]
struct Revision {
    number: i64,
    unix_millis: Option<i64>,
    puts: u64,
    deletions: u64,
    /// The number of changed keys in the whole store, if the user may know it.
    total: Option<u64>,
    first_keys: Vec<String>,
}

impl Revision {
    fn fields(&self) -> Vec<Field> {
        let counted = |name, key, noun: &str, value: Option<u64>| Field {
            display: value.map_or("-".to_owned(), |it| format!("{it} {noun}")),
            value: value.into(),
            ..Field::number(name, key, key, 0)
        };
        let time = self.unix_millis.map(format_time);
        let is_cut = self.puts + self.deletions > self.first_keys.len() as u64;
        let keys = self.first_keys.join(" ") + if is_cut { " ..." } else { "" };
        vec![
            Field::number("Revision", "revision", "revision", self.number),
            Field {
                value: time.clone().into(),
                ..text_field("Time", "time", "time", time.unwrap_or("-".to_owned()))
            },
            counted("Puts", "puts", "put", Some(self.puts)),
            counted("Deletions", "deletions", "deleted", Some(self.deletions)),
            counted("Total", "total", "in the whole store", self.total),
            Field {
                value: self.first_keys.clone().into(),
                ..text_field("Keys", "keys", "keys", keys)
            },
        ]
    }
}

/// The newest revisions that changed the keys.
struct List {
    keys: Keys,
    limit: usize,
    revisions: VecDeque<Revision>,
    /// How many revisions have fallen out of the list.
    older: u64,
    /// Whether `add` gets the changes of the whole store.
    sees_all: bool,
    /// The revision of the last change, and how many changes it had so far.
    counted: (i64, u64),
}

impl List {
    fn new(keys: Keys, limit: usize) -> Self {
        Self {
            keys,
            limit,
            revisions: VecDeque::new(),
            older: 0,
            sees_all: true,
            counted: (0, 0),
        }
    }

    fn add(&mut self, change: &Change, unix_millis: Option<i64>) {
        let (number, is_selected) = (change.revision(), self.keys.contains(&change.after.key));
        self.counted = match self.counted {
            (last, count) if last == number => (number, count + 1),
            _ => (number, 1),
        };
        if is_selected && self.revisions.back().is_none_or(|it| it.number != number) {
            if self.revisions.len() == self.limit {
                self.revisions.pop_front();
                self.older += 1;
            }
            self.revisions.push_back(Revision {
                number,
                unix_millis,
                ..Revision::default()
            });
        }
        let Some(revision) = self.revisions.back_mut().filter(|it| it.number == number) else {
            return;
        };
        revision.total = self.sees_all.then_some(self.counted.1);
        if is_selected {
            revision.deletions += u64::from(change.is_deletion());
            revision.puts += u64::from(!change.is_deletion());
            if revision.first_keys.len() < KEYS_NAMED {
                revision.first_keys.push(escape(&change.after.key));
            }
        }
    }

    /// A compacted revision keeps only some of its changes, so its figures would be wrong.
    fn drop_before(&mut self, first: i64) {
        if self.revisions.front().is_some_and(|it| it.number < first) {
            self.revisions.retain(|it| it.number >= first);
            self.older = 0;
        }
        if first > 2 {
            eprintln!("the backups have no history before revision {first}");
        }
    }

    async fn add_live(&mut self, live: &Live<'_>, mut from: i64, last: i64) -> anyhow::Result<()> {
        let watched = match live.probe(&Keys::ALL, 0).await {
            Err(KeyError::Denied) => {
                self.sees_all = false;
                self.keys.clone()
            }
            other => other.map(|_| Keys::ALL)?,
        };
        let mut progress = counting("reading the history, at revision", last as u64);
        loop {
            let mut changes = live.changes(&watched, from).await?;
            let read = changes.read_to(last, |change| {
                progress.reach(change.revision() as u64);
                self.add(&change, None);
                Ok(())
            });
            let Err(error) = read.await else {
                return Ok(());
            };
            let Some(&KeyError::Compacted(Some(compacted))) = error.downcast_ref() else {
                return Err(error);
            };
            eprintln!(
                "revisions {} to {compacted} are compacted: --url reads those that the backups have",
                from.max(self.counted.0 + 1)
            );
            from = compacted + 1;
        }
    }
}
