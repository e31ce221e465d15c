//! The summary's lines about backups, and the findings that only a listing of the location shows.

use super::{CRITICAL, GOOD, WARNING, count, line, now_millis, span};
use crate::doctor::{CLUSTER, Check, Observation};
use sternpost_proto::sternpostpb::{
    BackupsResponse, Finding, SummaryLine, backups_response::DefaultRestore,
};

/// A member's listing of its backup location, or the reason why it has failed.
pub type BackupListing = Result<BackupsResponse, String>;

/// What is known about the backups of a cluster.
#[derive(Debug, PartialEq, Eq)]
pub enum BackupState {
    /// No member was able to tell, for this reason.
    Unknown(&'static str),
    /// No member has a backup location.
    NotConfigured,
    /// The listing has failed, for this reason.
    NotListed(String),
    /// The location restores no state of the cluster's timeline.
    Empty,
    /// The location restores some states.
    Listed(Restorable),
}

/// The newest state that the cluster's timeline restores.
#[derive(Debug, PartialEq, Eq)]
pub struct Restorable {
    /// Its revision.
    pub revision: i64,
    /// When the cluster had it, in milliseconds since 1970.
    pub unix_millis: i64,
    /// The cluster's revision shortly before the listing.
    pub cluster_revision: i64,
    /// The number of gaps before it.
    pub gaps: usize,
    /// Why the default restore doesn't yield the newest state that was backed up.
    pub problem: Option<&'static str>,
    /// Whether the member has tried to plan the default restore. During an upgrade, some members may not.
    pub is_planned: bool,
    encrypted: u64,
    plaintext: u64,
}

impl BackupState {
    /// Judges a listing, which must have begun after the observations.
    pub fn new(seen: &[Observation], listing: Option<&BackupListing>) -> Self {
        match listing {
            Some(Err(why)) => Self::NotListed(why.clone()),
            Some(Ok(listed)) if listed.is_configured => {
                Restorable::new(seen, listed).map_or(Self::Empty, Self::Listed)
            }
            _ => Self::without_listing(seen),
        }
    }

    /// Denies backups only if every member could have reported one.
    fn without_listing(seen: &[Observation]) -> Self {
        let has_backups =
            |it: &Observation| it.has_backup_location() || it.report.last_backup_unix_secs != 0;
        let reaches_all = |it: &Observation| {
            it.is_sternpost()
                && it.knows_members()
                && it.report.members.iter().all(|it| it.is_reachable)
        };
        if seen.iter().any(has_backups) {
            Self::Unknown("no member with a backup location has listed it")
        } else if seen.iter().any(reaches_all) {
            Self::NotConfigured
        } else if seen.iter().any(Observation::is_sternpost) {
            Self::Unknown("a member that was not checked may take them")
        } else {
            Self::Unknown("etcd doesn't report them")
        }
    }

    /// The newest restorable state, followed by the encryption and the gaps if there is one.
    pub fn lines(&self) -> Vec<SummaryLine> {
        let (severity, text) = match self {
            Self::Unknown(why) => (GOOD, format!("unknown: {why}")),
            Self::NotConfigured => (WARNING, "none: set --sternpost-backup-url".to_owned()),
            Self::NotListed(why) => (WARNING, format!("unknown: {why}")),
            Self::Empty => (CRITICAL, "none is restorable".to_owned()),
            Self::Listed(newest) => return newest.lines(),
        };
        vec![line("Backups", severity, text)]
    }

    /// The finding for a cluster that has a backup location, but can't rely on it.
    pub fn finding(&self) -> Option<Finding> {
        let (check, problem) = match self {
            Self::Unknown(_) | Self::NotConfigured => return None,
            Self::NotListed(why) => (
                Check::BackupsNotChecked,
                format!("The backups could not be checked: {why}."),
            ),
            Self::Empty => (
                Check::BackupsNotRestorable,
                "The backup location restores no state of the cluster's timeline.".to_owned(),
            ),
            Self::Listed(newest) => (
                Check::BackupsNotRestorable,
                format!("The newest state can't be restored: {}.", newest.problem?),
            ),
        };
        Some(check.at(CLUSTER, &problem))
    }
}

/// Counts the ranges that begin after all earlier ones have ended. Those of two formats may overlap.
fn gaps(listed: &BackupsResponse) -> usize {
    let ranges = || listed.ranges.iter();
    let follows_gap = |first: &i64| {
        let mut earlier = ranges().filter(|it| it.first_revision < *first);
        earlier.clone().next().is_some() && earlier.all(|it| it.last_revision < *first)
    };
    ranges()
        .map(|it| it.first_revision)
        .filter(follows_gap)
        .count()
}

impl Restorable {
    fn new(seen: &[Observation], listed: &BackupsResponse) -> Option<Self> {
        let ranges = listed.ranges.iter();
        let newest = ranges.max_by_key(|it| (it.last_revision, it.last_unix_millis))?;
        let has_archived_more = |it: &Observation| {
            let archived = it.metrics.sum("sternpost_backup_archived_revision");
            it.takes_backups() && archived > newest.last_revision as f64
        };
        let problem = match listed.default_restore() {
            DefaultRestore::BehindGap => Some("later files lie behind a gap"),
            DefaultRestore::OtherTimeline => Some("the default restore yields another timeline"),
            DefaultRestore::Refused => Some("the default restore fails, or asks for a history"),
            DefaultRestore::Newest | DefaultRestore::Unknown => seen
                .iter()
                .any(has_archived_more)
                .then_some("later files were archived, but are missing"),
        };
        Some(Self {
            revision: newest.last_revision,
            unix_millis: newest.last_unix_millis,
            cluster_revision: seen.iter().map(|it| it.report.revision).max().unwrap_or(0),
            gaps: gaps(listed),
            problem,
            is_planned: listed.default_restore() != DefaultRestore::Unknown,
            encrypted: listed.encrypted_backups,
            plaintext: listed.plaintext_backups,
        })
    }

    /// The age of the state in seconds. It is 0 if the clock of the backup's writer is ahead.
    pub fn age_secs(&self) -> i64 {
        (now_millis().saturating_sub(self.unix_millis) / 1000).max(0)
    }

    /// Whether all full backups are encrypted; `None` if that is unknown.
    pub fn is_encrypted(&self) -> Option<bool> {
        (self.encrypted > 0 || self.plaintext > 0).then_some(self.plaintext == 0)
    }

    fn lines(&self) -> Vec<SummaryLine> {
        let (severity, remark) = match self.problem {
            Some(problem) => (CRITICAL, format!(", but {problem}")),
            None if self.is_planned => (GOOD, String::new()),
            None => (GOOD, "; the default restore's result is unknown".to_owned()),
        };
        let behind = match self.cluster_revision.saturating_sub(self.revision) {
            ..=0 => "up to date".to_owned(),
            behind => format!("{} behind", count(behind.unsigned_abs(), "revision")),
        };
        let (revision, age) = (self.revision, span(self.age_secs()));
        let newest = format!("restorable to revision {revision} ({age} old, {behind}){remark}");
        let (tone, encryption) = match (self.encrypted, self.plaintext) {
            (0, 0) => (GOOD, "unknown".to_owned()),
            (0, _) => (GOOD, "none".to_owned()),
            (_, 0) => (GOOD, "all full backups".to_owned()),
            (encrypted, plaintext) => {
                let all = encrypted.saturating_add(plaintext);
                (WARNING, format!("only {encrypted} of {all} full backups"))
            }
        };
        let gaps = match self.gaps {
            0 => "none".to_owned(),
            gaps => format!("{gaps} before that revision; see `sternpost backup list`"),
        };
        vec![
            line("Backups", severity, newest),
            line("Encryption", tone, encryption),
            line("Gaps", GOOD, gaps),
        ]
    }
}
