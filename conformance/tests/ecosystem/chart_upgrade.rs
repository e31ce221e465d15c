//! A release with the chart and the binary of the previous version upgrades under load.

use std::path::Path;
use sternpost_conformance::chart::{Ledger, Manifests, StatefulSet};
use sternpost_conformance::{binaries, snapshots};

/// Extracts the previous release's chart into `dir`, and returns its path.
fn previous_chart(dir: &Path) -> String {
    let dir = dir.display().to_string();
    let script = binaries::root().join("scripts/previous-release.sh");
    let output = snapshots::run(&script, &["--chart", &dir]);
    assert_eq!(output.code, 0, "{}", output.errors);
    format!("{dir}/deploy/chart")
}

#[test]
fn the_previous_release_upgrades_without_a_lost_write() {
    for replicas in [3, 1] {
        StatefulSet::run(|set| {
            let chart = previous_chart(&set.kubelet.dir("previous"));
            let values = format!("replicaCount={replicas},auth.rbac.create=false");
            let old = Manifests::render_release(
                "my",
                &chart,
                &["--set", &values, "--set=image.tag=previous"],
            );
            set.apply(old.expect("the chart renders"));
            let ledger = Ledger::start(set);
            let members = ledger.check(set);
            set.install(&values);
            assert_eq!(ledger.check(set), members);
            println!("{replicas} replicas have all {} writes", ledger.count());
        });
    }
}
