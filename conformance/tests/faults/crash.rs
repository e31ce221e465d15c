//! Stops a member repeatedly with SIGTERM or SIGKILL, and restarts it. The signals arrive under
//! load, and also during startup, defragmentation and compaction. Every acknowledged write must
//! survive.

use sternpost_conformance::environment::Environment;
use sternpost_conformance::ledger::check;
use sternpost_conformance::ledger::restarts::Restarts;
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::{rounds, seed};

const SEED: u64 = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_9_loses_nothing() {
    let seed = seed(SEED);
    let mut run = Rounds::new(seed);
    // Keep the log short, so that some crashes happen during snapshots, flushes and log purges.
    let plan = Plan::new(Kind::Sternpost).flag("--snapshot-count=200");
    let mut target = plan.inside(&Environment::of_run(seed)).start();
    let mut restarts = Restarts::default();
    let (mut hashes, mut expired, mut unknown) = (0, 0, 0);
    for round in rounds(5, 300) {
        run.load_and_crash(&mut target, async |target| target.kill())
            .await;
        if run.one_in(4) {
            // Crash twice without a check in between.
            target.restart();
            run.load_and_crash(&mut target, async |target| target.kill())
                .await;
        }
        if run.one_in(3) {
            run.kill_starts(&mut target);
        }
        let took = match target.try_restart() {
            Ok(took) => took,
            Err(log) => panic!("round {round}: does not restart:\n{log}"),
        };
        restarts.note(took, target.pid());
        let checked = run.check(&target).await;
        let seen = check::report(&format!("round {round}, restart {took:?}"), checked);
        hashes += seen.hashes;
        expired += seen.found.expired;
        unknown += seen.found.unknown_done;
    }
    let seen = check::report("at the end", run.check_expiries(&target).await);
    expired += seen.found.expired;
    // Crash the server once more while it is idle. No compaction follows the hash that the last
    // check recorded, so the next check can compare that hash.
    target.kill();
    target.restart();
    hashes += check::report("after the last crash", run.check(&target).await).hashes;
    println!(
        "{restarts}; {hashes} hashes, {expired} expiries, {unknown} unanswered operations that happened"
    );
    assert!(hashes > 0, "no hash was compared");
    assert!(expired > 0, "no lease expired");
    restarts.assert_quick();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_under_load_loses_nothing_and_exits_like_etcd() {
    let mut ends = Vec::new();
    let environment = Environment::of_run(seed(SEED + 1));
    for kind in [Kind::Sternpost, Kind::Etcd] {
        let mut run = Rounds::new(seed(SEED + 1));
        let mut target = Plan::new(kind).inside(&environment).start();
        run.load_and_crash(&mut target, async |target| ends.push(target.stop()))
            .await;
        target.restart();
        check::report(target.name(), run.check(&target).await);
    }
    assert_eq!(ends[0], ends[1], "exit status or signal");
}
