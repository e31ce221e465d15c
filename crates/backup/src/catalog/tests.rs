use super::*;
use crate::{Location, Name, Reason, RestorePlan, Retention, target::PlannedState};
use sternpost_storage::StatePoint;

const DAY_SECS: i64 = 24 * 3600;

/// The files of a location. Each entry creates the revision with its index.
#[derive(Default)]
struct Files(Vec<(Backup, Option<Description>)>, Listing);

fn file(timeline: u64, index: u64, day: i64) -> Backup {
    let point = StatePoint {
        index,
        revision: index as i64,
        digest: index as u32,
    };
    let name = Name::at(timeline, point, day * DAY_SECS * 1000);
    Backup {
        cluster: format!("{:016x}", 1),
        name,
        bytes: 0,
    }
}

fn day(day: i64) -> RestoreGoal {
    RestoreGoal::Time(chrono::DateTime::from_timestamp(day * DAY_SECS, 0).unwrap())
}

impl Files {
    fn catalog(&self) -> Catalog {
        Catalog::new(self.0.clone(), self.1.clone())
    }

    /// Timeline N began on day N, at index 10 of its parent.
    fn full(&mut self, lineage: &[u64], index: u64, day: i64, reason: Reason) {
        let branch = |id: &u64| Branch {
            timeline: *id,
            began_unix_millis: *id as i64 * DAY_SECS * 1000,
            parent_index: 10,
            parent_revision: 10,
            ..Branch::default()
        };
        let branches: Vec<Branch> = lineage.iter().map(branch).collect();
        let supersedes = self.catalog().superseded_by(&branches, &[]);
        let description = Description {
            reason,
            ..Description::default()
        };
        self.0.push((
            file(lineage[0], index, day),
            Some(description.in_timeline(branches, supersedes)),
        ));
    }

    fn increment(&mut self, after: u64, index: u64, day: i64) {
        let mut file = file(1, index, day);
        (file.name.after, file.name.first) = (after, after as i64 + 1);
        self.1.increments.push(file);
    }

    /// The timeline and the index; the index is 0 for format 1.
    async fn find(&self, moment: RestoreGoal) -> anyhow::Result<(u64, u64)> {
        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::open(&Location::parse(dir.path().to_str().unwrap())?)?;
        let target = RestorePlan::find(
            &repository,
            &self.catalog(),
            &Scope::default(),
            Some(moment),
        )
        .await?;
        Ok(match target.goal {
            PlannedState::Index(index) => (target.timeline.id, index),
            PlannedState::Legacy(_) => (target.timeline.id, 0),
        })
    }

    fn expired(&self, count: usize, period: &str, today: i64) -> Vec<u64> {
        let period = sternpost_config::parse_period(period).unwrap();
        let retention = Retention {
            count,
            period,
            includes_manual: false,
        };
        let expired = retention.expired(&self.catalog().timelines[0], today * DAY_SECS);
        expired.iter().map(|it| it.name.index).collect()
    }
}

#[tokio::test]
async fn a_restore_replaces_its_relatives_unless_they_go_on() {
    let mut files = Files::default();
    files.full(&[1], 10, 1, Reason::Schedule);
    files.full(&[1], 15, 2, Reason::Schedule);
    files.full(&[3, 1], 11, 3, Reason::Schedule);
    // Timeline 4 has no backups.
    files.full(&[5, 4, 1], 20, 5, Reason::Schedule);
    assert_eq!(files.find(RestoreGoal::Latest).await.unwrap(), (5, 20));
    assert_eq!(files.find(day(2)).await.unwrap(), (1, 15));
    assert_eq!(
        files.find(RestoreGoal::Revision(10)).await.unwrap(),
        (1, 10)
    );
    assert!(
        files.find(RestoreGoal::Revision(15)).await.is_err(),
        "abandoned"
    );
    assert!(files.find(day(4)).await.is_err());
    files.increment(15, 16, 6);
    files.full(&[5, 4, 1], 30, 7, Reason::Schedule);
    assert!(
        files
            .find(RestoreGoal::Latest)
            .await
            .unwrap_err()
            .to_string()
            .contains("--timeline")
    );
}

#[tokio::test]
async fn a_wiped_cluster_is_not_the_default() {
    let mut files = Files::default();
    files.full(&[1], 10, 1, Reason::Schedule);
    files.full(&[3], 1, 3, Reason::Schedule);
    for moment in [RestoreGoal::Latest, day(4), RestoreGoal::Revision(1)] {
        assert!(
            files
                .find(moment)
                .await
                .unwrap_err()
                .to_string()
                .contains("--timeline")
        );
    }
    assert_eq!(files.find(day(2)).await.unwrap(), (1, 10));
}

#[tokio::test]
async fn a_gap_is_an_error_and_clocks_decide_no_order() {
    let mut files = Files::default();
    files.full(&[1], 10, 365, Reason::Schedule);
    for (after, index, day) in [(5, 20, 2), (15, 30, 3), (40, 50, 6)] {
        files.increment(after, index, day);
    }
    assert!(
        files
            .find(RestoreGoal::Latest)
            .await
            .unwrap_err()
            .to_string()
            .contains("--at-point 1:30")
    );
    files.full(&[1], 45, 5, Reason::Repair);
    assert_eq!(files.find(RestoreGoal::Latest).await.unwrap(), (1, 50));
    assert_eq!(files.find(day(3)).await.unwrap(), (1, 30));
    for moment in [day(4), RestoreGoal::Revision(35), RestoreGoal::Revision(42)] {
        assert!(
            files
                .find(moment)
                .await
                .unwrap_err()
                .to_string()
                .contains("gap")
        );
    }
}

#[tokio::test]
async fn either_format_may_be_the_newest_during_an_upgrade() {
    let mut files = Files::default();
    let old = |revision, day| Backup {
        name: Name::full(revision, day * DAY_SECS),
        ..file(0, 0, 0)
    };
    files.1.complete.push(old(5, 1));
    files.full(&[1], 10, 3, Reason::Schedule);
    assert_eq!(files.find(RestoreGoal::Latest).await.unwrap(), (1, 10));
    assert_eq!(files.find(day(2)).await.unwrap(), (1, 0));
    assert_eq!(files.expired(1, "0", 9), [0]);
    files.1.complete.push(old(15, 4));
    assert_eq!(files.find(RestoreGoal::Latest).await.unwrap(), (1, 0));
}

#[test]
fn only_scheduled_backups_use_up_the_retention() {
    let mut files = Files::default();
    for (index, day) in [(10, 365), (20, 2), (30, 4), (40, 6)] {
        files.full(&[1], index, day, Reason::Schedule);
        files.increment(index - 5, index + 5, day);
    }
    files.full(&[1], 50, 7, Reason::Repair);
    files.full(&[1], 60, 7, Reason::Manual);
    assert_eq!(files.expired(2, "0", 8), [10, 20, 15, 25]);
    assert_eq!(files.expired(2, "1h", 8), [10, 20, 15, 25]);
    assert_eq!(files.expired(1, "4d12h", 8), [10, 15]);
    assert!(files.expired(5, "0", 8).is_empty() && files.expired(1, "7d", 8).is_empty());
}

#[test]
fn the_newest_state_survives_pruning_after_a_rollback_or_a_downgrade() {
    let mut files = Files::default();
    for (index, day) in [(10, 1), (30, 2), (20, 3)] {
        files.full(&[1], index, day, Reason::Schedule);
    }
    assert_eq!(files.expired(1, "0", 9), [10]);
    let mut old = Backup {
        name: Name::full(5, 0),
        ..file(0, 0, 0)
    };
    files.1.complete.push(old.clone());
    old.name = Name {
        first: 6,
        ..Name::full(40, 4 * DAY_SECS)
    };
    files.1.increments.push(old);
    assert!(files.expired(1, "0", 9).is_empty());
}

#[test]
fn only_a_restore_supersedes_a_cluster_at_other_hosts() {
    let mut files = Files::default();
    for (lineage, host) in [(&[1][..], "production"), (&[2, 1], "staging")] {
        files.full(lineage, 10, 1, Reason::Schedule);
        let description = files.0.last_mut().unwrap().1.as_mut().unwrap();
        description.join_hosts = vec![host.to_owned()];
    }
    let mut own = files.catalog();
    own.retain_hosts(&["production".to_owned()]);
    assert_eq!(own.continuation(1).map(|it| it.id), Some(1));
    for (cause, ids, host, expected) in [
        ("diverged", &[3, 1][..], "test", &[][..]),
        ("forced", &[3, 1], "production", &[1]),
        ("restored", &[3, 1], "test", &[1]),
        ("restored", &[3, 2, 1], "staging", &[2]),
    ] {
        let branch = |id: &u64| Branch {
            timeline: *id,
            cause: cause.to_owned(),
            ..Branch::default()
        };
        let lineage: Vec<Branch> = ids.iter().map(branch).collect();
        let ends = files.catalog().superseded_by(&lineage, &[host.to_owned()]);
        let ends: Vec<u64> = ends.iter().map(|it| it.timeline).collect();
        assert_eq!(ends, expected, "{cause} at {host}");
    }
}

#[tokio::test]
async fn a_timeline_without_a_full_backup_counts_until_a_later_one_has_begun() {
    let mut files = Files::default();
    files.full(&[1], 10, 1, Reason::Schedule);
    let mut given_up = file(2, 5, 2);
    (given_up.name.after, given_up.name.first) = (4, 5);
    files.1.increments.push(given_up);
    let refused = files
        .find(RestoreGoal::Latest)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("--timeline"), "{refused}");
    files.full(&[3, 1], 11, 3, Reason::Schedule);
    assert_eq!(files.find(RestoreGoal::Latest).await.unwrap(), (3, 11));
}

#[test]
fn a_member_from_before_a_recovery_finds_the_later_timeline() {
    let mut files = Files::default();
    files.full(&[1], 15, 1, Reason::Schedule);
    files.full(&[2], 99, 2, Reason::Schedule);
    let found = |files: &Files| files.catalog().continuation(1).map(|it| it.id);
    assert_eq!(found(&files), Some(1));
    files.full(&[3, 1], 11, 3, Reason::Schedule);
    assert_eq!(found(&files), Some(3));
    let catalog = files.catalog();
    assert_eq!(
        catalog.highest_revision(&catalog.get(3).unwrap().lineage),
        15
    );
}

#[test]
fn a_heartbeat_after_a_restore_keeps_the_idle_original_current() {
    let mut files = Files::default();
    files.full(&[1], 10, 1, Reason::Schedule);
    files.full(&[3, 1], 11, 3, Reason::Schedule);
    for (day, expected) in [(2, &[3][..]), (4, &[1, 3])] {
        let mut catalog = files.catalog();
        catalog.timelines[0].heartbeat = Some(crate::Heartbeat {
            unix_millis: day * DAY_SECS * 1000,
            recipients: None,
        });
        let current = catalog.current(&Scope::default());
        assert_eq!(Vec::from_iter(current.iter().map(|it| it.id)), expected);
    }
}

#[test]
fn a_restore_replaces_a_silent_cluster_only_in_its_place_or_after_a_day() {
    let (here, there, local) = ("http://a:1", "http://b:1", "http://localhost:2380");
    type Urls<'a> = &'a [&'a str];
    let cases: [(Urls<'_>, Urls<'_>, i64, &[u64]); 7] = [
        (&[there, here], &[here], 3, &[3]),
        (&[here], &[there], 3, &[1, 3]),
        (&[here], &[there], 4, &[3]),
        (&[local], &[local], 3, &[1, 3]),
        (&[], &[there], 3, &[1, 3]),
        (&[], &[there], 4, &[3]),
        (&[], &[], 3, &[3]),
    ];
    for (original, restored, last_day, expected) in cases {
        let mut files = Files::default();
        files.full(&[1], 10, 1, Reason::Schedule);
        files.full(&[3, 1], 11, last_day, Reason::Schedule);
        files.0[1].0.cluster = format!("{:016x}", 2);
        for ((_, description), urls) in files.0.iter_mut().zip([original, restored]) {
            description.as_mut().unwrap().peer_urls = urls.iter().map(|&it| it.into()).collect();
        }
        let (catalog, all) = (files.catalog(), Scope::default());
        let current = Vec::from_iter(catalog.current(&all).iter().map(|it| it.id));
        assert_eq!(current, expected, "{original:?} {restored:?}");
        if let Err(asked) = catalog.choose(&all, RestoreGoal::Latest) {
            assert!(asked.to_string().ends_with(MAY_BE_TRIAL), "{asked}");
        }
    }
}

#[test]
fn the_day_of_an_old_trial_begins_when_the_original_ends() {
    let mut files = Files::default();
    files.full(&[1], 10, 9, Reason::Schedule);
    files.full(&[3, 1], 11, 9, Reason::Schedule);
    files.0[1].0.cluster = format!("{:016x}", 2);
    files.0[1].1.as_mut().unwrap().peer_urls = vec!["http://trial:1".to_owned()];
    assert_eq!(files.catalog().current(&Scope::default()).len(), 2);
}

#[test]
fn a_timeline_is_written_for_two_minutes_after_a_file_of_a_server() {
    let mut files = Files::default();
    files.full(&[1], 10, 1, Reason::Schedule);
    files.increment(10, 11, 2);
    files.full(&[1], 11, 3, Reason::Manual);
    let mut timeline = files.catalog().timelines.remove(0);
    timeline.heartbeat = Some(crate::Heartbeat {
        unix_millis: 4 * DAY_SECS * 1000,
        recipients: None,
    });
    for (day, expected) in [(1, true), (2, true), (3, false), (4, true)] {
        let after = |secs| chrono::DateTime::from_timestamp(day * DAY_SECS + secs, 0).unwrap();
        assert_eq!(timeline.is_written(after(100)), expected, "day {day}");
        assert!(!timeline.is_written(after(130)), "day {day}");
    }
}

#[test]
fn a_backup_of_etcd_is_not_the_newest_state_of_a_cluster_that_outlives_it() {
    let mut files = Files::default();
    files.full(&[1], 10, 1, Reason::Schedule);
    let terms = sternpost_proto::internal::History {
        applied: vec![Default::default()],
        ..Default::default()
    };
    files.0[0].1 = files.0[0].1.take().map(|it| it.with_history(Some(&terms)));
    let of_etcd = Backup {
        name: Name::full(20, 3 * DAY_SECS),
        ..file(1, 0, 0)
    };
    files.1.complete.push(of_etcd);
    for (last_heartbeat, revision) in [(2, 20), (4, 10)] {
        let mut timeline = files.catalog().timelines.remove(0);
        timeline.heartbeat = Some(crate::Heartbeat {
            unix_millis: last_heartbeat * DAY_SECS * 1000,
            recipients: None,
        });
        assert_eq!(timeline.newest_base().unwrap().name.revision, revision);
    }
}

#[test]
fn a_backup_that_was_encrypted_after_the_last_heartbeat_names_the_keys() {
    const KEY: &str = "age16sfwx74axsc8ntcf9dx8ndwd8ugxdz6qdvhsxp8apl94k92su5jsm62779";
    let [keys, none] = [KEY, "none"].map(|it| crate::Recipients::parse(&[it.to_owned()]).unwrap());
    let mut files = Files::default();
    files.full(&[1], 10, 2, Reason::Manual);
    let mut timeline = files.catalog().timelines.remove(0);
    timeline.fulls[0].backup.bytes = 1;
    timeline.fulls[0].description.recipients = keys.clone();
    for (day, expected) in [(1, keys), (2, none.clone())] {
        let heartbeat = crate::Heartbeat {
            unix_millis: day * DAY_SECS * 1000,
            recipients: none.clone(),
        };
        assert_eq!(timeline.keys_since(heartbeat), expected);
    }
}

/// The revision of the full backup with which the changes from `from` on are read.
fn base_of_changes(files: &Files, from: i64, compacted: i64) -> i64 {
    let timeline = files.catalog().timelines.remove(0);
    let newest = timeline.latest().unwrap().index;
    let plan = RestorePlan::at(timeline, newest);
    let plan = plan.end_with_archive(compacted, |it| Ok(Some(it.name.revision)));
    let mut plan = plan.unwrap();
    plan.begin_before(from);
    plan.files().unwrap().0.name.revision
}

#[test]
fn past_changes_are_read_from_the_last_full_backup_before_them() {
    let mut files = Files::default();
    files.full(&[1], 10, 1, Reason::Schedule);
    files.full(&[1], 15, 2, Reason::Schedule);
    files.increment(10, 20, 2);
    for (from, base) in [(0, 10), (15, 10), (16, 15)] {
        assert_eq!(base_of_changes(&files, from, 0), base);
    }
    // An election has added an entry that changes nothing.
    files.full(&[1], 20, 3, Reason::Schedule);
    files.0[2].0.name.index += 1;
    assert_eq!(base_of_changes(&files, 0, 50), 10);
    files.full(&[1], 101, 4, Reason::Manual);
    assert_eq!(base_of_changes(&files, 0, 20), 10);
    assert_eq!(base_of_changes(&files, 0, 21), 101, "nothing fills the gap");
}
