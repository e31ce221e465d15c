//! The next steps after a check. Each command or action is an indented line.

use super::{
    directory::Directory,
    source::{Source, quote},
};
use chrono::Utc;
use std::cmp::Reverse;
use sternpost_backup::{format_time, unused_revision};
use sternpost_proto::internal::MemberRecord;
use sternpost_storage::layout;

/// The source with the newest data, among others that it contains.
pub struct Advice<'a> {
    newest: &'a Source<'a>,
    all: &'a [Source<'a>],
    /// The voters with their IDs, according to the newest directory.
    voters: Vec<(u64, &'a MemberRecord)>,
}

/// The newest source of each history, the youngest timeline first. Of equal sources, the first wins.
pub fn newest<'a>(all: &'a [Source<'a>]) -> Vec<&'a Source<'a>> {
    let mut found: Vec<&Source<'_>> = Vec::new();
    for source in all {
        if !found.iter().any(|it| it.history.contains(&source.history)) {
            found.retain(|it| !source.history.contains(&it.history));
            found.push(source);
        }
    }
    found.sort_by_key(|it| Reverse(it.history.lineage[0].began_unix_millis));
    found
}

/// Lets the operator choose between histories.
pub fn choice(newest: &[&Source<'_>], all: &[Source<'_>]) -> String {
    let mut text = "There are several histories. Each may have writes that the others lack, and they can't be merged.\nKeep all files, and continue with one:\n".to_owned();
    for Source { history, .. } in newest.iter().copied() {
        let own = &history.lineage[0];
        let origin = match own.began_unix_millis {
            0 => String::new(),
            millis => format!(", {} at {}", own.cause, format_time(millis)),
        };
        let contained = all.iter().filter(|it| history.contains(&it.history));
        let (dirs, backups): (Vec<_>, Vec<_>) = contained.partition(|it| it.directory.is_some());
        let dirs: Vec<_> = dirs.into_iter().filter_map(|it| it.directory).collect();
        let backups = backups
            .into_iter()
            .filter(|it| it.history.timeline() == own.timeline);
        let mut words = selection(&dirs);
        words.extend(backups.map(|it| it.for_check.clone()));
        text += &format!(
            "Revision {} of timeline {}{origin}:\n  sternpost check {} --restore\n",
            history.last.revision,
            own.timeline,
            words.join(" ")
        );
    }
    text
}

/// The arguments with which `check` reads exactly these directories.
fn selection(dirs: &[&Directory]) -> Vec<String> {
    let names_logs = dirs.iter().any(|it| it.has_separate_log());
    let mut words = Vec::new();
    for dir in dirs {
        // The data directory would bring in its retired data, which may be another history.
        let path = match layout::retired(&dir.path).is_dir() {
            true => &dir.inventory.member,
            false => &dir.path,
        };
        words.push(quote(&path.to_string_lossy()));
        if names_logs {
            let wal = quote(&dir.inventory.wal.to_string_lossy());
            words.push(format!("--wal-dir {wal}"));
        }
    }
    words
}

/// The commands that give a member an empty directory and a new ID.
pub fn replacement(id: u64, member: Option<&MemberRecord>) -> String {
    let name = member.map_or("NAME".to_owned(), |it| quote(&it.name));
    let urls = member.map_or("URLS".to_owned(), |it| quote(&it.peer_urls.join(",")));
    let id = if id == 0 {
        "ID".to_owned()
    } else {
        format!("{id:x}")
    };
    let role = match member.is_some_and(|it| it.is_learner) {
        true => " --learner",
        false => "",
    };
    format!(
        "  etcdctl member remove {id}\n  etcdctl member add {name}{role} --peer-urls {urls}\n  start {name} on an empty directory\n"
    )
}

/// Explains [`replacement`].
pub const REPLACING: &str = "Use the settings that `member add` prints. With --sternpost-replace-lost-members, the start suffices.\n";

impl<'a> Advice<'a> {
    pub fn new(newest: &'a Source<'a>, all: &'a [Source<'a>]) -> Self {
        let views = all.iter().filter_map(|it| it.history.view.as_ref());
        let view = newest
            .history
            .view
            .as_ref()
            .or(views.max_by_key(|it| it.revision()));
        let members = view.into_iter().flat_map(|it| it.members());
        let voters = members.filter(|(_, it)| !it.is_learner && !it.is_joining);
        let mut voters: Vec<_> = voters.map(|(id, it)| (id.0, it)).collect();
        voters.sort_by(|one, other| one.1.name.cmp(&other.1.name));
        Self {
            newest,
            all,
            voters,
        }
    }

    /// Names the sources that are only assumed to be older states of the newest one.
    pub fn warn_of_unverified(&self) {
        let Source { name, history, .. } = self.newest;
        for older in self
            .all
            .iter()
            .filter(|it| history.has_compacted(&it.history))
        {
            eprintln!(
                "warning: {name} has compacted the revisions of {0}; if the cluster was ever reverted to an older copy, keep {0}, which may have other writes",
                older.name
            );
        }
    }

    /// The steps for a single directory, if other voters may have a quorum or newer data.
    pub fn for_one_of_several(&self) -> Option<String> {
        let (id, own) = (self.newest.member_id(), &self.newest.for_check);
        if self.voters.len() == 1 && (id == 0 || id == self.voters[0].0) {
            return None;
        }
        let mut members = self.newest.history.view.iter().flat_map(|it| it.members());
        let member = members.find(|it| it.0.0 == id).map(|it| &it.1);
        let first = match self.newest.can_start() {
            true => "The member can start on this data.\n".to_owned(),
            false => format!(
                "If the cluster has a quorum, replace this member:\n{}{REPLACING}",
                replacement(id, member)
            ),
        };
        Some(format!(
            "{first}If the quorum is lost for good, add all other directories and --backup-url to this command:\n  sternpost check {own} --restore\n"
        ))
    }

    /// The order in which the members start, if a quorum of them is sure to keep the newest data.
    pub fn restart(&self) -> Option<String> {
        let newest = self.newest.directory.map(|_| &self.newest.history)?;
        let related = self
            .all
            .iter()
            .filter(|it| it.history.timeline() == newest.timeline());
        let position = |it: &Source<'_>| Reverse((it.history.term, it.history.last.index));
        let (mut intact, mut lost) = (Vec::new(), String::new());
        for &(id, member) in &self.voters {
            let own = related
                .clone()
                .filter(|it| it.member_id() == id && it.can_start());
            match own.min_by_key(|it| position(it)) {
                Some(source) => intact.push((source, member)),
                None => lost += &replacement(id, Some(member)),
            }
        }
        intact.sort_by_key(|it| position(it.0));
        // In the smallest quorum, no member wins an election against the one with the newest log.
        let (first, later) = intact.split_at_checked(self.voters.len() / 2 + 1)?;
        if !first[0].0.history.contains(newest)
            || !first.iter().all(|it| it.0.history.has_committed_of(newest))
        {
            return None;
        }
        let mut text = format!(
            "A quorum is intact, so no restore is needed:\n{}",
            starts(first)
        );
        if !later.is_empty() {
            text += &format!("Once the cluster serves:\n{}", starts(later));
        }
        if !lost.is_empty() {
            text += &format!(
                "Once the cluster serves, replace the members whose data is lost:\n{lost}{REPLACING}"
            );
        }
        Some(
            text + "If clients have seen newer data, as with copies or reverted machines, check again with --restore.\n",
        )
    }

    /// The commands that restore each voter. `known` is the highest revision in the backups.
    pub fn restore(&self, known: i64) -> String {
        let (source, now) = (&self.newest.for_restore, Utc::now());
        let known = self
            .all
            .iter()
            .map(|it| it.history.last.revision)
            .fold(known, i64::max);
        let bump = unused_revision(known, now) - self.newest.history.last.revision;
        // A new token gives new IDs, so that no member of the old cluster can join.
        let token = format!("restored-{}", now.format("%Y%m%d-%H%M%S%3f"));
        let command = |name: &str, urls: &str, cluster: &str| {
            let dir = quote(&format!("{token}/{}", name.replace('/', "_")));
            let [name, urls, cluster] = [name, urls, cluster].map(quote);
            format!(
                "  sternpost snapshot restore {source} --name {name} --data-dir {dir} --initial-advertise-peer-urls {urls} --initial-cluster {cluster} --initial-cluster-token {token} --bump-revision {bump} --mark-compacted\n"
            )
        };
        let named = self
            .voters
            .iter()
            .map(|it| it.1)
            .filter(|it| !it.name.is_empty());
        let peers = named.clone().flat_map(|it| {
            it.peer_urls
                .iter()
                .map(move |url| format!("{}={url}", it.name))
        });
        let cluster = peers.collect::<Vec<_>>().join(",");
        let mut commands: String = named
            .map(|it| command(&it.name, &it.peer_urls.join(","), &cluster))
            .collect();
        if commands.is_empty() {
            commands = command("NAME", "URLS", "MEMBERS")
                + "Take NAME, URLS and MEMBERS from each member's settings.\n";
        }
        format!(
            "Unless another disk or backup has newer data, stop all members, and restore each:\n{commands}Move each member's old data directory away, put its new one there with the same owner, and start all.\n"
        )
    }
}

fn starts(members: &[(&Source<'_>, &MemberRecord)]) -> String {
    let lines = members.iter().map(|(source, member)| {
        format!("  start {} on {}\n", quote(&member.name), source.for_check)
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_replaced_by_a_learner() {
        for is_learner in [false, true] {
            let member = MemberRecord {
                is_learner,
                ..MemberRecord::default()
            };
            let commands = replacement(1, Some(&member));
            assert_eq!(commands.contains(" --learner "), is_learner, "{commands}");
        }
    }
}
