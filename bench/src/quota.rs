//! Checks that Sternpost can store at least as much data as etcd under the same quota.

use crate::budget::{Check, Limit, number};
use crate::load::{self, Load};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use std::fmt::Write as _;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::work::content::{Content, Kind as Values};

const QUOTA_MIB: u64 = 64;
/// Sternpost is sent at most this many times as many puts as etcd accepted.
const FILL_FACTOR_MAX: u64 = 2;

/// The data sets. Each is written until a put is rejected. Fields: description, value size, number
/// of keys (`None`: each put creates a key).
const FILLS: [(&str, usize, Option<u64>); 3] = [
    ("new keys, values of 256 bytes", 256, None),
    ("new keys, values of 16 bytes", 16, None),
    (
        "1,000 keys, overwritten repeatedly, values of 256 bytes",
        256,
        Some(1000),
    ),
];

/// Fills both servers up to the quota and compares how many puts they accept.
pub async fn section(options: &Options) -> Section {
    let quota_mib = options.keys.unwrap_or(QUOTA_MIB);
    let mut text = format!(
        "Random values are put with `--quota-backend-bytes` of {quota_mib} MiB until the first is rejected, or until Sternpost accepted \
         {FILL_FACTOR_MAX} times as many as etcd.\n\n| filled with | etcd accepted | at dbSize, MiB | Sternpost accepted | at dbSize, MiB | ratio \
         |\n|---|---:|---:|---:|---:|---:|\n"
    );
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for (name, bytes, keys) in FILLS {
        let content = Content {
            kind: Values::Random,
            bytes,
            seed: 3,
        };
        let etcd = fill(Kind::Etcd, content, keys, u64::MAX / 2, quota_mib).await;
        let ours = fill(
            Kind::Sternpost,
            content,
            keys,
            etcd.0 * FILL_FACTOR_MAX,
            quota_mib,
        )
        .await;
        #[allow(clippy::cast_precision_loss)]
        let (accepted, theirs) = (ours.0 as f64, etcd.0 as f64);
        let ratio = accepted / theirs;
        println!("quota, {name}: etcd {etcd:?}, sternpost {ours:?}");
        let _ = writeln!(
            text,
            "| {name} | {} | {} | {} | {} | {}x |",
            etcd.0,
            number(etcd.1),
            ours.0,
            number(ours.1),
            number(ratio)
        );
        // The summary shows only the first data set. The rest appear only in the detailed report.
        if rows.is_empty() {
            rows.push(Row {
                name: "quota",
                load: format!(
                    "New keys with 256 bytes each until a quota of {quota_mib} MiB is used up"
                ),
                throughput: compare(theirs, accepted, " puts"),
                ..Row::default()
            });
        }
        checks.push(Check::absolute(
            &format!("quota: {name}"),
            ratio,
            "x",
            Limit::AtLeast(1.0),
        ));
    }
    Section {
        title: "Data that fits into a quota".to_owned(),
        text,
        rows,
        checks,
    }
}

/// The number of accepted puts, and the database size in MiB after them.
async fn fill(
    kind: Kind,
    content: Content,
    keys: Option<u64>,
    puts: u64,
    quota_mib: u64,
) -> (u64, f64) {
    let quota = format!("--quota-backend-bytes={}", quota_mib << 20);
    let target = Plan::new(kind).flag(&quota).start();
    let load = Load {
        content,
        first: 0,
        puts,
        keys: keys.unwrap_or(u64::MAX),
        clients: load::CLIENTS,
    };
    let loaded = load::run(&target, load).await;
    let mut client = target.client().await;
    (loaded.accepted, load::db_size_mib(&mut client).await)
}
