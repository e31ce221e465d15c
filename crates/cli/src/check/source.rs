//! A place from which a cluster can be recovered: a directory, or the backups of one timeline.

use super::{directory::Directory, history::History};
use crate::{backup::text_field, print::Field};
use std::path::Path;
use sternpost_backup::{Timeline, lineage};

/// A readable copy of a cluster's data.
pub struct Source<'a> {
    /// The path or the URL.
    pub name: String,
    /// `None` for backups.
    pub directory: Option<&'a Directory>,
    pub history: History,
    /// The arguments that select it for `check`, as words for a shell.
    pub for_check: String,
    /// Likewise for `snapshot restore`.
    pub for_restore: String,
}

impl<'a> Source<'a> {
    /// `None` if the directory has no readable state. `all` are the compared directories.
    pub fn of_directory(directory: &'a Directory, all: &[Directory]) -> Option<Self> {
        let (state, found) = (directory.data().state.as_ref()?, &directory.inventory);
        // Only logs have the cluster ID, which is also the timeline of a cluster that etcd founded.
        let mut owners = all.iter().filter_map(|it| it.data().identity);
        let peer = owners.find(|it| directory.knows_member(it.member_id));
        let identity = directory.data().identity.or(peer);
        let (view, cluster_id) = (&state.view, identity.map_or(0, |it| it.cluster_id));
        let word = |path: &Path| quote(&path.to_string_lossy());
        let words = |flag| match directory.has_separate_log() {
            false => word(&directory.path),
            true => format!("{} {flag} {}", word(&directory.path), word(&found.wal)),
        };
        let points = state.points.iter().filter(|_| view.digest_is_comparable());
        Some(Self {
            name: directory.path.display().to_string(),
            directory: Some(directory),
            history: History {
                cluster_id,
                lineage: lineage::of(view.lineage(), cluster_id),
                term: Some(view.applied()?.term),
                last: view.point(),
                committed: match directory.is_of_only_voter() {
                    true => view.point(),
                    false => state.committed,
                },
                points: points.copied().collect(),
                entries: state.entries.clone(),
                view: Some(view.clone()),
            },
            for_check: words("--wal-dir"),
            for_restore: words("--source-wal-dir"),
        })
    }

    /// `None` if the timeline restores nothing.
    pub fn of_backups(url: &str, timeline: &Timeline) -> Option<Self> {
        let ends = timeline.restorable().into_iter().map(|it| it.last.point());
        let last = ends.max_by_key(|it| (it.revision, it.index))?;
        let selected = format!("{} --timeline {}", quote(url), timeline.id);
        Some(Self {
            name: url.to_owned(),
            directory: None,
            history: History {
                cluster_id: u64::from_str_radix(&timeline.cluster, 16).unwrap_or(0),
                lineage: timeline.lineage.clone(),
                last,
                committed: last,
                ..History::default()
            },
            for_check: format!("--backup-url {selected}"),
            for_restore: match last.index {
                0 => format!("{selected} --at-revision {}", last.revision),
                index => format!("{} --at-point {}", quote(url), timeline.point(index)),
            },
        })
    }

    /// The member whose data this is; 0 if there is none, or if it is unknown.
    pub fn member_id(&self) -> u64 {
        self.directory.map_or(0, |it| it.identity().member_id)
    }

    /// Whether a member can run on it.
    pub fn can_start(&self) -> bool {
        self.directory.is_some_and(Directory::can_start)
    }

    /// Its row in a comparison.
    pub fn row(&self, is_newest: bool) -> Vec<Field> {
        let history = &self.history;
        let state = match self.directory {
            None => "backups",
            Some(_) if self.can_start() => "intact",
            Some(directory) if directory.data().damage.is_empty() => "marked",
            Some(_) => "damaged",
        };
        vec![
            text_field("Source", "source", "source", self.name.clone()),
            text_field("State", "state", "state", state.to_owned()),
            id_field("Member", "member", self.member_id()),
            text_field(
                "Timeline",
                "timeline",
                "timeline",
                history.timeline().to_string(),
            ),
            Field::number("Term", "term", "term", history.term.unwrap_or(0)),
            Field::number("Applied", "applied", "applied", history.last.index + 1),
            Field::number("Revision", "revision", "revision", history.last.revision),
            Field::number("Newest", "newest", "newest", is_newest),
        ]
    }
}

/// A number that people read in hexadecimal.
pub fn id_field(name: &'static str, key: &'static str, value: u64) -> Field {
    Field {
        display: format!("{value:x}"),
        ..Field::number(name, key, key, value)
    }
}

/// Makes a text one word for a shell.
pub fn quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-:=,@+%".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
