//! Compares Sternpost with etcd 3.4, 3.5 and 3.6.
//!
//! Each seed sends requests over gRPC and half as many as JSON, with and without authentication.
//! The JSON servers keep their data from one seed to the next.

use super::differential::security;
use serde_json::json;
use sternpost_conformance::binaries;
use sternpost_conformance::differential::{self, RunOptions, coverage::Coverage, versions::RULES};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::gateway::{generate::Generator, send_request, versions::exchange};
use sternpost_conformance::seeds;
use sternpost_conformance::target::{Kind, Plan, Target};

#[tokio::test]
#[ignore = "long: make conformance"]
async fn clients_of_3_4_see_only_listed_differences() {
    compare(4, "older_etcd::clients_of_3_4").await;
}

#[tokio::test]
#[ignore = "long: make conformance"]
async fn clients_of_3_5_see_only_listed_differences() {
    compare(5, "older_etcd::clients_of_3_5").await;
}

#[tokio::test]
#[ignore = "long: make conformance"]
async fn clients_of_3_6_see_only_listed_differences() {
    compare(6, "older_etcd::clients_of_3_6").await;
}

#[test]
fn every_permitted_difference_has_a_row_in_the_manual() {
    let page = std::fs::read_to_string(binaries::root().join("docs/reference/compat.md"));
    let page = page.expect("the page exists");
    for rule in RULES {
        assert!(
            page.contains(&format!("\n| {} |", rule.row)),
            "{}",
            rule.row
        );
    }
}

async fn compare(minor: u64, test: &'static str) {
    let count = 500;
    let json_servers = [Security::default(), Security::by_passwords()].map(|it| start(minor, &it));
    for seed in seeds("1-2", "1-100") {
        for has_users in [false, true] {
            let (security, credentials) = security(has_users, seed);
            let targets = start(minor, &security);
            let users = has_users.then_some(&credentials);
            let options = RunOptions {
                seed,
                count,
                test,
                users,
                minor,
            };
            let mut coverage = Coverage::with_users();
            let result = differential::run(&options, targets.each_ref(), &mut coverage).await;
            if let Err(difference) = result {
                panic!("{}\n{}", difference.report(), targets[1].log_tail());
            }
            let grpc = coverage.operations() as usize;
            let json = compare_json(&options, &json_servers[usize::from(has_users)]);
            println!(
                "3.{minor}, seed {seed}, users: {has_users}: compared {grpc} gRPC, {json} JSON"
            );
            assert!(grpc > count / 2 && json > count / 5, "too few comparisons");
        }
    }
}

fn start(minor: u64, security: &Security) -> [Target; 2] {
    let etcd = Plan::new(Kind::Etcd).program(binaries::etcd_of(&format!("3.{minor}")));
    [Plan::new(Kind::Sternpost), etcd].map(|plan| {
        plan.without_fsync()
            .flag("--bcrypt-cost=4")
            .secured(security)
            .start()
    })
}

/// Returns the number of compared responses. With authentication, a fifth of the requests have an
/// invalid token or none.
fn compare_json(options: &RunOptions<'_>, targets: &[Target; 2]) -> usize {
    let (seed, minor, has_users) = (options.seed, options.minor, options.users.is_some());
    let mut generator = Generator::new(seed);
    let mut compared = 0;
    for nth in 0..options.count / 2 {
        let (path, body) = match nth % 19 {
            0 => ("/v3/lease/keepalive", json!({ "ID": nth % 3 }).to_string()),
            _ => generator.request(),
        };
        if has_users && path == "/v3/auth/disable" {
            continue;
        }
        let may_be_denied = has_users && has_the_same_guard(minor, path);
        let send = |target: &Target| {
            let token = match nth % 10 {
                0 if may_be_denied => None,
                1 if may_be_denied => Some("ABCDEFGHIJKLMNOP.1"),
                _ => target.credentials().token().and_then(|it| it.to_str().ok()),
            };
            let header = token.map(|token| ("Authorization", token));
            send_request(target, "POST", path, header.as_slice(), &body)
        };
        if let Some([ours, theirs]) = exchange(targets, minor, (path, &body), send) {
            assert_eq!(ours, theirs, "seed {seed}, request {nth}: {path} {body}");
            compared += 1;
        }
    }
    compared
}

/// Whether etcd treats a call without a valid token as Sternpost does.
fn has_the_same_guard(minor: u64, path: &str) -> bool {
    let last_different = [
        ("/lease/", 4),
        ("/member/list", 4),
        ("/txn", 4),
        ("/authenticate", 4),
        ("/maintenance/hash", 5),
        ("/auth/status", 6),
    ];
    last_different
        .iter()
        .all(|(part, last)| minor > *last || !path.contains(part))
}
