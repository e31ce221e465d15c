//! Finds out which server a member runs. That changes under the same ID and URL.

use super::{
    Link, Links,
    http::{Answer, CLUSTER_ID, FROM, Http, id_in},
};
use anyhow::anyhow;
use futures_util::future::join_all;
use http::StatusCode;
use serde_json::Value;
use std::time::Duration;
use sternpost_config::version::{major_minor, patch};
use tokio::time::{Instant, timeout};

/// The header in which a Sternpost member names its [`Stage`].
pub(crate) const STAGE: &str = "x-sternpost-mode";
/// A member that takes longer to answer counts as inactive, as in etcd.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Each supported minor version of etcd 3, with the first patch release that checks the permissions
/// of a transaction as Sternpost does.
const SUPPORTED: [(u64, u64); 3] = [(5, 30), (6, 11), (7, 0)];

/// How far a Sternpost member has come in the switch from etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It has taken over etcd's data, and doesn't know yet what the other members run.
    Undecided,
    Mixed,
    /// It is in mixed mode and has `--sternpost-keep-mixed`.
    Kept,
    /// It doesn't speak etcd's protocol.
    Native,
}

impl Stage {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Undecided => "undecided",
            Self::Mixed => "mixed",
            Self::Kept => "kept",
            Self::Native => "native",
        }
    }
}

/// The server that a member ran when it last answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Unknown,
    Etcd,
    /// An etcd that this member must not exchange raft messages with, and why.
    Refused(String),
    Sternpost(Stage),
}

/// The result of the probes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Status {
    pub(crate) kind: Kind,
    pub(crate) is_probed: bool,
    /// Whether the last probe was answered.
    pub(crate) is_active: bool,
    /// Since when the member has been active as this kind.
    pub(crate) since: Option<Instant>,
    /// Its version, if it runs etcd.
    pub(crate) version: String,
    /// Whether the member has ever taken part as Sternpost. etcd's files then lack what it did.
    has_switched: bool,
}

impl Status {
    /// The status of a member that is no longer probed.
    pub(super) fn gone() -> Self {
        Self {
            is_probed: true,
            ..Self::default()
        }
    }

    /// Records the result of a probe.
    pub(crate) fn record(&mut self, found: Option<Kind>) {
        (self.is_probed, self.is_active) = (true, found.is_some());
        let kind = match found {
            None => return self.since = None,
            Some(Kind::Etcd) if self.has_switched => Kind::Refused(
                "it has run Sternpost, and now runs etcd on data that lacks its votes and entries: remove the member, and add it again with an empty data directory".to_owned(),
            ),
            Some(kind) => kind,
        };
        self.has_switched |= matches!(kind, Kind::Sternpost(Stage::Mixed | Stage::Kept));
        if self.kind != kind || self.since.is_none() {
            (self.kind, self.since) = (kind, Some(Instant::now()));
        }
    }
}

/// Checks that Sternpost applies entries as this version of etcd does.
pub(crate) fn check_version(version: &str, has_auth: bool) -> anyhow::Result<()> {
    let mut known = SUPPORTED.iter();
    match known.find(|(minor, _)| major_minor(version) == Some((3, *minor))) {
        None => Err(anyhow!(
            "it runs etcd {version}, but only etcd 3.5 to 3.7 can be mixed with Sternpost: upgrade etcd first, or switch all members at once"
        )),
        Some((minor, first)) if has_auth && patch(version) < Some(*first) => Err(anyhow!(
            "it runs etcd {version}, which checks permissions differently: with authentication, upgrade it to 3.{minor}.{first} or later first"
        )),
        Some(_) => Ok(()),
    }
}

/// The version of the server at a peer URL.
pub(crate) async fn version(http: &Http) -> anyhow::Result<String> {
    let answer = http.get("/version").await?;
    let versions: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let version = versions["etcdserver"].as_str().filter(|it| it.len() <= 64);
    version
        .map(str::to_owned)
        .ok_or_else(|| anyhow!(answer.describe()))
}

impl Links {
    /// Asks the active members for the peer URLs of a silent one. If a leader has moved while this
    /// member was down, the entry with its new URLs can only come from that leader.
    pub(crate) async fn locate(&self, silent: &Link) {
        let others: Vec<_> = self.all.lock().values().cloned().collect();
        let active = others.iter().filter(|it| it.status.borrow().is_active);
        let asked = active.map(|it| timeout(PROBE_TIMEOUT, it.http.get("/members")));
        let answers = join_all(asked).await.into_iter().flatten().flatten();
        let members = answers.flat_map(|it| it.members().unwrap_or_default());
        let found = members.filter(|it| it.id == silent.id());
        let found = found.flat_map(|it| it.peer_urls.unwrap_or_default());
        let mut urls = silent.http.urls.lock();
        urls.reported = found.filter(|url| !urls.listed.contains(url)).collect();
    }
}

impl Link {
    /// Probes the member once. Returns its answer if it is active.
    pub(crate) async fn probe(&self, checks_patch: bool) -> Option<Answer> {
        let found = timeout(PROBE_TIMEOUT, self.look(checks_patch)).await;
        let (kind, answer) = found.ok().flatten().unzip();
        let before = self.status.borrow().kind.clone();
        self.status.send_modify(|status| status.record(kind));
        let (member, status) = (format!("{:x}", self.id()), self.status.borrow());
        match &status.kind {
            same if *same == before => {}
            Kind::Etcd => tracing::info!(member, version = status.version, "peer runs etcd"),
            Kind::Refused(why) => {
                tracing::error!(member, "not exchanging raft messages with a peer: {why}")
            }
            Kind::Sternpost(stage) => {
                tracing::info!(member, mode = stage.name(), "peer runs Sternpost")
            }
            Kind::Unknown => {}
        }
        answer
    }

    async fn look(&self, checks_patch: bool) -> Option<(Kind, Answer)> {
        let answer = self.http.get("/raft/probing").await.ok()?;
        let is_ours =
            |answer: &Answer| id_in(&answer.headers, CLUSTER_ID) == Some(self.caller.cluster_id);
        if let Some(name) = answer.headers.get(STAGE) {
            let stages = [Stage::Undecided, Stage::Mixed, Stage::Kept];
            let stage = stages.into_iter().find(|stage| name == stage.name())?;
            let is_member = is_ours(&answer) && id_in(&answer.headers, FROM) == Some(self.id());
            return is_member.then_some((Kind::Sternpost(stage), answer));
        }
        let is_known = self.runs_etcd() && self.status.borrow().is_active;
        let kind = match answer.status {
            StatusCode::OK if is_known => Kind::Etcd,
            _ if !is_ours(&self.http.get("/members").await.ok()?) => return None,
            StatusCode::NOT_FOUND => Kind::Sternpost(Stage::Native),
            StatusCode::OK => {
                let version = version(&self.http).await.ok()?;
                let checked = check_version(&version, checks_patch);
                self.status.send_modify(|status| status.version = version);
                checked.map_or_else(|why| Kind::Refused(why.to_string()), |()| Kind::Etcd)
            }
            _ => return None,
        };
        Some((kind, answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_patch_releases_are_refused_only_with_authentication() {
        let accepted = |version, has_auth| check_version(version, has_auth).is_ok();
        for version in ["3.5.30", "3.6.11", "3.7.0", "3.7.0-rc.1"] {
            assert!(accepted(version, true), "{version}");
        }
        for version in ["3.5.29", "3.6.0"] {
            assert!(
                accepted(version, false) && !accepted(version, true),
                "{version}"
            );
        }
        for version in ["3.4.37", "3.8.0", "4.5.0", "", "x"] {
            assert!(!accepted(version, false), "{version}");
        }
    }

    #[test]
    fn etcd_is_refused_under_an_id_that_has_taken_part_as_sternpost() {
        let after = |stage| {
            let mut status = Status::default();
            for found in [
                Some(Kind::Etcd),
                Some(Kind::Sternpost(stage)),
                None,
                Some(Kind::Etcd),
            ] {
                status.record(found);
            }
            status.kind
        };
        assert_eq!(after(Stage::Undecided), Kind::Etcd);
        assert!(matches!(after(Stage::Mixed), Kind::Refused(_)));
    }
}
