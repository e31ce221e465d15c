//! Restores, and compares the results with the model.

use super::model::{History, State};
use super::world::World;
use chrono::{DateTime, TimeDelta, Utc};
use rand::{RngExt as _, seq::IndexedRandom as _};
use serde::Deserialize;
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// A row of `backup list --ranges`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Range {
    pub timeline: String,
    state: String,
    pub from_revision: i64,
    pub to_revision: i64,
    from: String,
    to: String,
    to_point: String,
}

impl World {
    /// The ranges that `backup list` calls restorable.
    pub fn ranges(&self) -> Vec<Range> {
        let listed = self.backup(&["list", "--ranges", "--write-out=json"]);
        let mut ranges: Vec<Range> = serde_json::from_str(&listed).expect("the output is JSON");
        ranges.retain(|it| it.state == "restorable");
        for history in &self.histories {
            assert!(
                ranges.iter().any(|it| it.timeline == history.timeline),
                "{} is lost: {listed}",
                history.timeline
            );
        }
        ranges
    }

    pub fn history_of(&self, range: &Range) -> &History {
        let found = self
            .histories
            .iter()
            .find(|it| it.timeline == range.timeline);
        found.unwrap_or_else(|| panic!("a timeline began without a cause: {range:?}"))
    }

    pub fn draw_revision(&mut self, range: &Range) -> i64 {
        let bounds = range.from_revision..=range.to_revision;
        let revisions = self.history_of(range).revisions(bounds);
        let drawn = revisions.choose(&mut self.random);
        *drawn.unwrap_or_else(|| panic!("the cluster never had {range:?}"))
    }

    /// Returns the printed revision, and the printed flags that name the state.
    pub fn run_restore(&mut self, flags: &str) -> Result<(i64, String), String> {
        self.trace.push(format!("restore {flags}"));
        self.restores += 1;
        let words: Vec<&str> = [
            "snapshot",
            "restore",
            &self.url,
            "--identity",
            &self.identity,
        ]
        .into_iter()
        .chain(flags.split_whitespace())
        .collect();
        let output = BackupTool::default().run(&words);
        if output.code != 0 {
            let says_why = ["restorable", "backup list"]
                .iter()
                .any(|it| output.errors.contains(it));
            assert!(output.code == 1 && says_why, "{}", output.errors);
            return Err(output.errors);
        }
        let after = |text, end| output.errors.split_once(text)?.1.split(end).next();
        let revision = after("restored revision ", ' ').and_then(|it| it.parse().ok());
        Ok((
            revision.expect("a restore names its revision"),
            after(", pass ", '\n').unwrap_or_default().to_owned(),
        ))
    }

    /// Restores, and returns the state of a server on that data. The server must accept a write.
    pub async fn restore(&mut self, flags: &str) -> Result<State, String> {
        let dir = TempDir::new().expect("the temporary directory is writable");
        let (revision, _) =
            self.run_restore(&format!("{flags} --data-dir {}", dir.path().display()))?;
        let server = Plan::new(Kind::Sternpost)
            .without_fsync()
            .data_dir(dir.path())
            .start();
        let mut client = server.client().await;
        let state = State::read(client.clone())
            .await
            .expect("the server answers");
        assert_eq!(state.revision, revision);
        let put = pb::PutRequest {
            key: "after".into(),
            ..Default::default()
        };
        client.kv.put(put).await.expect("the server accepts writes");
        Ok(state)
    }

    /// A restore without flags returns the cluster's state, or asks for a choice.
    pub async fn check_latest(&mut self) {
        let mut restored = self.restore("").await;
        if self.has_unrelated || self.is_rolled_back {
            let refused = restored.expect_err("the restore guessed a history");
            let timeline = &self.history().timeline;
            assert!(
                refused.contains("--timeline") && refused.contains(timeline),
                "{refused}"
            );
            if self.has_unrelated {
                self.check_drill_fails(&[]);
            }
            restored = self.restore(&format!("--timeline {timeline}")).await;
        }
        assert_eq!(restored.as_ref(), Ok(self.state()));
    }

    /// The drill fails, as it must if the current timeline is ambiguous or can't be restored.
    pub fn check_drill_fails(&self, flags: &[&str]) {
        let verify = ["backup", "verify", "--url", &self.url];
        BackupTool::default().fails(&[&verify, flags, &["--identity", &self.identity]].concat());
    }

    /// A revision may be refused, but never comes from an abandoned branch.
    pub async fn check_any_revision(&mut self) {
        let revisions = self.history().revisions(1..=i64::MAX);
        let revision = *revisions.choose(&mut self.random).expect("there are some");
        if let Ok(state) = self
            .restore(&format!(
                "--timeline {} --at-revision {revision}",
                self.history().timeline
            ))
            .await
        {
            assert_eq!(state.revision, revision);
            self.history().position(&state);
        }
    }

    /// Restores a state of a range by its revision, its time or its point.
    pub async fn check_range(&mut self, range: &Range) {
        match self.random.random_range(0..3) {
            0 => self.check_revision(range).await,
            1 => self.check_time(range).await,
            _ => self.check_point(range).await,
        }
    }

    async fn check_revision(&mut self, range: &Range) {
        let revision = self.draw_revision(range);
        let flags = format!("--timeline {} --at-revision {revision}", range.timeline);
        let state = self.restore(&flags).await.expect("the revision is listed");
        assert_eq!(state.revision, revision);
        self.history_of(range).position(&state);
        if revision < range.to_revision {
            assert_eq!(state, *self.history_of(range).at_revision(revision));
        }
    }

    async fn check_time(&mut self, range: &Range) {
        let [from, mut time] =
            [&range.from, &range.to].map(|it| it.parse::<DateTime<Utc>>().expect("a time"));
        if !self.has_clock_jumped {
            time -= TimeDelta::milliseconds(
                self.random
                    .random_range(0..=(time - from).num_milliseconds().max(0)),
            );
        }
        let flags = format!(
            "--timeline {} --at-time {}",
            range.timeline,
            time.to_rfc3339()
        );
        let state = self.restore(&flags).await.expect("the time is listed");
        let history = self.history_of(range);
        let (earlier, later) = history.records.split_at(history.position(&state) + 1);
        if !self.has_clock_jumped {
            let existed = earlier.iter().any(|it| {
                it.state == state && it.not_before.timestamp_millis() <= time.timestamp_millis()
            });
            assert!(existed, "{state:?} is from after {time}");
            // Changes that are archived again after a restart get the time of that restart.
            let is_exact = !self.trace.iter().any(|step| step == "Damage");
            assert!(
                !is_exact
                    || later
                        .iter()
                        .all(|it| it.archived_by.is_none_or(|by| by > time)),
                "{state:?} was outdated at {time}"
            );
        }
    }

    async fn check_point(&mut self, range: &Range) {
        let mut inside = self.history_of(range).records.clone();
        inside.retain(|it| {
            range.from_revision < it.state.revision && it.state.revision < range.to_revision
        });
        let chosen = inside
            .choose(&mut self.random)
            .and_then(|it| Some((it.index?, &it.state)));
        let point = chosen.map_or(range.to_point.clone(), |(index, _)| {
            format!("{}:{index}", range.timeline)
        });
        let state = self
            .restore(&format!("--at-point {point}"))
            .await
            .expect("the point is listed");
        self.history_of(range).position(&state);
        match chosen {
            Some((_, expected)) => assert_eq!(state, *expected),
            None => assert_eq!(state.revision, range.to_revision),
        }
    }
}
