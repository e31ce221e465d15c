//! Words a plan for the operator. Each command or action is an indented line.

use super::{
    candidate::{Base, Candidate, Members},
    combine::log_names,
    plan::{Doubt, Plan, Start},
    sources::Sources,
};
use chrono::Utc;
use std::path::Path;
use sternpost_backup::format_time;
use sternpost_config::Config;
use sternpost_datadir::inventory::Inventory;
use sternpost_proto::internal::MemberRecord;
use sternpost_storage::layout;

const ADDING: &str = "Start each with its usual settings, overridden by those that `member add` prints. With --sternpost-join and --sternpost-replace-lost-members, skip the etcdctl commands.\n";

/// Prints why some sources should be kept.
pub fn warn(plan: &Plan<'_>) {
    for doubt in &plan.doubts {
        let (name, why) = match doubt {
            Doubt::Unreached(log, count) => (
                &log.name,
                format!(
                    "at least {count} later log entries are left out, which may be acknowledged writes, but continue none of the sources"
                ),
            ),
            Doubt::Replaced(older, count) => (
                &older.name,
                format!(
                    "its last {count} writes are left out, because a later leader has replaced them; they can have been acknowledged only if other members have lost data"
                ),
            ),
        };
        eprintln!("warning: keep a copy of {name}: {why}");
    }
}

/// Names a candidate and its state.
pub fn describe(sources: &Sources, candidate: &Candidate) -> String {
    let (name, revision) = (&candidate.name, candidate.history.last.revision);
    let tail = candidate.tail.map(|tail| {
        let logs = log_names(&sources.directories, &candidate.logs);
        format!(
            ", and in {} later entries of {logs}",
            tail.end.index - tail.after.index
        )
    });
    format!("{name}, at revision {revision}{}", tail.unwrap_or_default())
}

/// The order in which the members start.
pub fn start(sources: &Sources, start: &Start<'_>) -> String {
    let line = |it: &&Candidate| {
        let directory = &sources.directories[it.logs[0]];
        let wal = if directory.has_separate_log() {
            format!(" --wal-dir {}", word(&directory.inventory.wal))
        } else {
            String::new()
        };
        let name = quote(it.member().map_or("", |it| &it.name));
        format!("  start {name} on {}{wal}\n", word(&directory.path))
    };
    let lines = |members: &[&Candidate]| String::from_iter(members.iter().map(line));
    let mut text = format!("No restore is needed:\n{}", lines(&start.first));
    if !start.later.is_empty() {
        text += &format!("Once the cluster serves:\n{}", lines(&start.later));
    }
    if !start.lost.is_empty() {
        text += "Once the cluster serves, replace the members whose data is lost:\n";
        for (id, member) in &start.lost {
            text += &format!("  etcdctl member remove {id:x}\n{}", addition(member));
        }
        text += ADDING;
    }
    text + "If the quorum is lost for good, or clients have seen newer data, check all sources with --restore.\n"
}

/// The command that restores a candidate, and what it does.
pub fn restore(sources: &Sources, plan: &Plan<'_>, newest: &Candidate) -> String {
    let has_log_dirs = sources.directories.iter().any(|it| it.has_separate_log());
    let log_dir = has_log_dirs
        .then_some("If the member uses --wal-dir, move its old log away, and add that flag.\n");
    format!(
        "Unless another disk or backup has newer data, stop all members, and run:\n{}It makes one member, which serves alone on any host, and prints how to add the others.\n{}",
        command(sources, plan, newest, None),
        log_dir.unwrap_or_default()
    )
}

/// Lets the operator choose between histories. The commands repeat the `flags` of a restore.
pub fn choice(sources: &Sources, plan: &Plan<'_>, flags: Option<&[String]>) -> String {
    let mut text = "There are several histories. Each may have writes that the others lack, and they can't be merged.\nKeep all files, and restore one:\n".to_owned();
    for newest in &plan.newest {
        let own = &newest.history.lineage[0];
        let origin = match own.began_unix_millis {
            0 => String::new(),
            millis => format!(", {} at {}", own.cause, format_time(millis)),
        };
        let (state, command) = (
            describe(sources, newest),
            command(sources, plan, newest, flags),
        );
        text += &format!("Timeline {}{origin}: {state}\n{command}", own.timeline);
    }
    text
}

/// The warning for a restore of one member, if voters other than the `stopped` ones may run.
pub fn warn_of_voters(members: &Members, stopped: &[u64]) {
    let voters = Vec::from_iter(members.iter().filter(|it| !it.1.is_learner));
    let others = voters.iter().filter(|it| !stopped.contains(&it.0));
    let others = Vec::from_iter(others.map(|it| &it.1.name));
    if others.len() > voters.len() / 2 && (voters.len() > 1 || !stopped.is_empty()) {
        eprintln!(
            "warning: if the voters {others:?} still run, this member would start a second cluster: stop them, or don't use this restore, and replace the member instead"
        );
    }
}

/// The steps from one restored member to a cluster with the former `members`.
pub fn growth(config: &Config, members: &Members) -> String {
    let (name, dir) = (quote(&config.name), word(&config.data_dir));
    let mut text = format!(
        "The restored member serves alone. Any host can run it, with that host's usual settings:\n  start {name} on {dir}\n"
    );
    let mut others = Vec::from_iter(members.iter().map(|it| &it.1));
    others.retain(|it| !it.is_learner);
    let count = others.len().saturating_sub(1);
    others.retain(|it| it.name != config.name);
    others.sort_by_key(|it| &it.name);
    others.truncate(count);
    if others.is_empty() {
        text += "To grow the cluster, use `etcdctl member add`, or --sternpost-join.\n";
    } else {
        text += "Once the cluster serves, add the other hosts one at a time, or new ones in their place:\n";
        text.extend(others.into_iter().map(addition));
        text += "Start each with its usual settings, overridden by those that `member add` prints. With --sternpost-join, skip the etcdctl commands, and start all at once.\n";
    }
    text
}

fn addition(member: &MemberRecord) -> String {
    let name = quote(if member.name.is_empty() {
        "NAME"
    } else {
        &member.name
    });
    let urls = quote(&member.peer_urls.join(","));
    format!(
        "  etcdctl member add {name} --peer-urls {urls}\n  start {name} on an empty directory\n"
    )
}

/// The command that restores one history, with the `flags` of a restore or else suggested ones.
pub fn command(
    sources: &Sources,
    plan: &Plan<'_>,
    newest: &Candidate,
    flags: Option<&[String]>,
) -> String {
    let flags = match flags {
        Some(flags) => Vec::from_iter(flags.iter().map(|it| quote(it))).join(" "),
        // Clients may have seen the revisions of another history.
        None if plan.newest.len() > 1 => {
            format!("--raise-revision {}", suggested_flags(sources, newest))
        }
        None => suggested_flags(sources, newest),
    };
    let selection = selection(sources, plan, newest).join(" ");
    format!("  sternpost snapshot restore {selection} {flags}\n")
}

/// The flags for a restore into a new directory, under the name of a former member.
fn suggested_flags(sources: &Sources, newest: &Candidate) -> String {
    let owners = [newest].into_iter().chain(&sources.candidates);
    let voters = owners.clone().flat_map(Candidate::voters).map(|it| &it.1);
    let members = owners.filter_map(Candidate::member).chain(voters);
    let name = members.map(|it| &*it.name).find(|it| !it.is_empty());
    let name = name.unwrap_or("default");
    let now = Utc::now().format("%Y%m%d-%H%M%S%3f");
    format!(
        "--name {} --data-dir {}",
        quote(name),
        quote(&format!("restored-{now}/{}", name.replace('/', "_")))
    )
}

/// The arguments with which a restore reads the sources of one history, and no others.
fn selection(sources: &Sources, plan: &Plan<'_>, newest: &Candidate) -> Vec<String> {
    let is_contained = |it: &&Candidate| newest.history.contains(&it.history);
    let is_foreign = |nth| {
        sources
            .candidates
            .iter()
            .any(|it| it.is_own_of(nth) && !is_contained(&it))
    };
    // Each directory, with the directory that has its log.
    let (mut pairs, mut words) = (Vec::new(), Vec::new());
    let mut dirs = Vec::new();
    for candidate in sources.candidates.iter().filter(is_contained) {
        match candidate.base {
            Base::Store(nth) if is_foreign(nth) => pairs.push((nth, candidate.logs[0])),
            Base::Store(nth) => pairs.push((nth, nth)),
            Base::File(nth) => match (&sources.files[nth].path, &sources.files[nth].member) {
                (path, Some(found)) => dirs.push((path.as_path(), found, found.wal.as_path())),
                (path, None) => words.push(word(path)),
            },
            Base::Backups(nth) if candidate.history.timeline() == newest.history.timeline() => {
                let url = quote(&sources.locations[nth].0);
                words.push(format!("{url} --timeline {}", newest.history.timeline()));
            }
            Base::Backups(_) | Base::Empty => {}
        }
        let logs = candidate.logs.iter().filter(|nth| !is_foreign(**nth));
        pairs.extend(logs.map(|nth| (*nth, *nth)));
    }
    pairs.retain(|(dir, log)| !plan.leaves_out(*dir) && !plan.leaves_out(*log));
    if let (Base::Backups(nth), [], [], [_]) = (newest.base, &pairs[..], &dirs[..], &words[..]) {
        // Alone, the backups would have to reach their newest state, which may lie behind a gap.
        let (timeline, last) = (newest.history.timeline(), newest.history.last);
        let state = match last.index {
            0 => format!("--timeline {timeline} --at-revision {}", last.revision),
            index => format!("--at-point {timeline}:{index}"),
        };
        return vec![quote(&sources.locations[nth].0), state];
    }
    pairs.sort_unstable();
    pairs.dedup();
    let all = &sources.directories;
    for (dir, log) in pairs {
        let (dir, wal) = (&all[dir], all[log].inventory.wal.as_path());
        dirs.push((dir.path.as_path(), &dir.inventory, wal));
    }
    words.extend(directory_words(&dirs));
    words
}

/// Names each directory, and either all of their logs or none.
fn directory_words(dirs: &[(&Path, &Inventory, &Path)]) -> Vec<String> {
    let names_logs = dirs
        .iter()
        .any(|(_, found, wal)| *wal != layout::log(&found.member, None));
    let mut words = Vec::new();
    for &(path, found, wal) in dirs {
        // The data directory would bring in its retired data, which may be another history.
        words.push(word(if layout::retired(path).is_dir() {
            &found.member
        } else {
            path
        }));
        words.extend(names_logs.then(|| format!("--source-wal-dir {}", word(wal))));
    }
    words
}

fn word(path: &Path) -> String {
    quote(&path.to_string_lossy())
}

/// Makes a text one word for a shell. `shlex` would also quote each flag with a value.
fn quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-:=,@+%".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
