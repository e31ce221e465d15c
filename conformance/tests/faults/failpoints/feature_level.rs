//! Upgrades a cluster to a future version, which a build with failpoints can play.

use std::time::Duration;
use sternpost_conformance::{
    binaries::Kind,
    cluster::{Cluster, Plan},
    wait,
};

const LIMIT: Duration = Duration::from_secs(60);

fn upgrade(cluster: &mut Cluster, nth: usize) {
    cluster.stop(nth);
    cluster.set_environment(nth, vec![("GOFAIL_NEXT_VERSION".to_owned(), "1".into())]);
    cluster.start(nth);
}

fn wait_for_level(cluster: &Cluster, nth: usize, level: u32) {
    let text = format!("feature level has risen\",\"feature_level\":{level}");
    wait::until(&text, LIMIT, || {
        cluster.member(nth).log_text().contains(&text).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_rises_only_when_every_member_supports_it() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).start();
    (0..3).for_each(|nth| wait_for_level(&cluster, nth, 4));
    upgrade(&mut cluster, 0);
    upgrade(&mut cluster, 1);
    let waits = |cluster: &Cluster, why: &str| {
        wait::until(why, LIMIT, || {
            (0..2).find(|nth| cluster.member(*nth).log_text().contains(why))
        });
    };
    cluster.make_leader(0).await;
    waits(&cluster, "a member runs an older version");
    cluster.stop(2);
    waits(&cluster, "a member does not report its level");
    // It would exit at a command of the next level.
    cluster.start(2);
    cluster.wait_equal().await;

    upgrade(&mut cluster, 2);
    (0..3).for_each(|nth| wait_for_level(&cluster, nth, 5));
    cluster.wait_equal().await;

    cluster.stop(2);
    cluster.set_environment(2, Vec::new());
    cluster.spawn(2);
    let (status, line) = cluster.wait_end(2);
    assert_eq!(status.code(), Some(1), "{line}");
    assert!(line.contains("the cluster has feature level 5"), "{line}");
}

#[test]
fn a_member_that_keeps_the_level_can_go_back() {
    let plan = Plan::new(Kind::Sternpost, 1).flag("--sternpost-keep-feature-level");
    let mut cluster = plan.start();
    let times_kept = |cluster: &Cluster| {
        cluster
            .member(0)
            .log_text()
            .matches("keeping the feature level")
            .count()
    };
    wait::until("the level is kept", LIMIT, || {
        (times_kept(&cluster) == 1).then_some(())
    });
    upgrade(&mut cluster, 0);
    wait::until("the level is kept again", LIMIT, || {
        (times_kept(&cluster) == 2).then_some(())
    });
    cluster.stop(0);
    cluster.set_environment(0, Vec::new());
    cluster.start(0);
}
