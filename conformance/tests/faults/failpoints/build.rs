//! Checks the list of failpoints and the HTTP interface that arms them.

use crate::failpoints::{cluster, corruption, single_member};
use std::collections::BTreeSet;
use sternpost_conformance::failpoints::Failpoints;
use sternpost_conformance::target::{Kind, Plan, Target};

/// A server with failpoints, and the interface to arm them.
pub fn server(flags: &[&str]) -> (Target, Failpoints) {
    let points = Failpoints::on_free_address();
    let plan = Plan::new(Kind::Sternpost).environment(points.environment());
    let plan = flags.iter().fold(plan, |plan, flag| plan.flag(flag));
    (plan.start(), points)
}

#[test]
fn every_point_is_reached_by_a_test() {
    let (_server, points) = server(&["--unsafe-no-fsync=true"]);
    let listed: BTreeSet<String> = points.list().into_iter().map(|(name, _)| name).collect();
    let alone = single_member::POINTS.iter().map(|(name, _)| *name);
    let reached: BTreeSet<String> = alone
        .chain(cluster::points())
        .chain([corruption::POINT])
        .map(str::to_owned)
        .collect();
    assert_eq!(listed, reached);
    assert!(listed.len() >= 20);
}

#[test]
fn the_http_interface_matches_gofail() {
    let (_server, points) = server(&["--unsafe-no-fsync=true"]);
    assert!(points.list().iter().all(|(_, terms)| terms.is_empty()));
    let name = "defragBeforeCopy";
    let ask = |method, path: &str, body| {
        let answer = points.ask(method, path, body);
        (answer.status, answer.body)
    };
    let (own, its_count) = (format!("/{name}"), format!("/{name}/count"));
    assert_eq!(ask("PUT", &own, "sleep(\"1s\")"), (204, String::new()));
    assert_eq!(ask("GET", &own, ""), (200, "sleep(\"1s\")\n".to_owned()));
    assert_eq!(ask("GET", &its_count, ""), (200, "0".to_owned()));
    let armed = (name.to_owned(), "sleep(\"1s\")".to_owned());
    assert!(points.list().contains(&armed));
    assert_eq!(ask("DELETE", &own, ""), (204, String::new()));
    assert_eq!(ask("GET", &own, ""), (200, "\n".to_owned()));

    for (method, body) in [("PUT", "panic"), ("GET", ""), ("DELETE", "")] {
        let (status, text) = ask(method, "/beforeLunch", body);
        assert_eq!(status, 404, "{method}: {text}");
    }
    for (terms, why) in [
        (
            "boom",
            "unknown action \"boom\"; use off, panic, sleep or return",
        ),
        ("sleep(\"soon\")", "invalid duration \"soon\""),
        ("", "has no action"),
    ] {
        let (status, text) = ask("PUT", &own, terms);
        assert_eq!(status, 400, "{terms}: {text}");
        assert!(text.contains(name) && text.contains(why), "{terms}: {text}");
    }
    let (status, text) = ask("PUT", "/afterCommit", "return(\"x\")");
    assert_eq!(status, 400, "{text}");
    assert!(text.contains("can't fail"), "{text}");
}

#[test]
fn invalid_failpoint_settings_are_rejected_at_startup() {
    let start = |variable: &str, value: &str| {
        let plan =
            Plan::new(Kind::Sternpost).environment(vec![(variable.to_owned(), value.into())]);
        plan.try_start().err().expect("it does not start")
    };
    for address in ["0.0.0.0:12382", "[::]:12382", "192.0.2.1:12382"] {
        let log = start("GOFAIL_HTTP", address);
        assert!(log.contains("it must be a loopback address"), "{log}");
    }
    let log = start("GOFAIL_HTTP", "12382");
    assert!(log.contains("GOFAIL_HTTP=12382: "), "{log}");
    let log = start("GOFAIL_FAILPOINTS", "afterCommit=off;beforeCommit");
    assert!(log.contains("is not of the form name=terms"), "{log}");
    let log = start("GOFAIL_FAILPOINTS", "beforeLunch=panic");
    assert!(log.contains("no failpoint is named"), "{log}");
    let log = start("GOFAIL_FAILPOINTS", "afterCommit=boom");
    assert!(log.contains("unknown action"), "{log}");
}
