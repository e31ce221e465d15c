//! What each server does with 1.4 GB of values in a container's memory limit, which also covers the
//! page cache.

use crate::cost::Cost;
use crate::load;
use crate::options::Options;
use crate::real_data::work::{Objects, Work};
use crate::report::{Row, Section};
use futures_util::FutureExt as _;
use std::panic::AssertUnwindSafe;
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::work::content::Kind as Values;

const LIMIT_MIB: u64 = 512;
const KEYS: u64 = 230_000;
const VALUE_BYTES: usize = 4 << 10;
const WORKS: [(&[Work], &str); 3] = [
    (&[Work::Load, Work::Update], "load and updates"),
    (&[Work::Get], "gets"),
    (&[Work::Pages(500, 0)], "pages of 500"),
];

/// Measures the servers in turn.
pub async fn section(options: &Options) -> Section {
    let keys = options.keys.unwrap_or(KEYS);
    let etcd = measure(Kind::Etcd, keys).await;
    let ours = measure(Kind::Sternpost, keys).await;
    assert_eq!(ours.len(), WORKS.len(), "Sternpost works within the limit");
    let row = |(nth, own): (usize, &Cost)| -> Row {
        let failure = if nth < etcd.len() {
            ""
        } else {
            "; etcd has failed"
        };
        let what = format!(
            "{keys} keys of 4 KiB in {LIMIT_MIB} MiB, page cache included: {}{failure}",
            WORKS[nth].1
        );
        own.row(
            *etcd.get(nth).unwrap_or(&Cost::UNMEASURED),
            "same-limit",
            &what,
        )
    };
    let rows = ours.iter().enumerate().map(row).collect();
    Section::of_rows("The same memory limit".to_owned(), rows, Vec::new())
}

/// The cost of each kind of work, up to the first that fails.
async fn measure(kind: Kind, keys: u64) -> Vec<Cost> {
    let group = Group::create(&[Limit::Memory(LIMIT_MIB << 20)]);
    let group = group.expect("this section needs root and cgroups");
    let plan = Plan::new(kind).flag(load::QUOTA_FLAG);
    let target = plan.under(&group.launcher()).start();
    let objects = Objects::new(target.client().await, keys, Values::Json, VALUE_BYTES);
    let mut costs = Vec::new();
    for (works, what) in WORKS {
        let run = async {
            for work in works {
                objects.run(*work, 1).await;
            }
        };
        let Ok(cost) = AssertUnwindSafe(Cost::of(&target, run))
            .catch_unwind()
            .await
        else {
            break;
        };
        println!("same-limit {}: {what}: {cost:.2?}", kind.name());
        costs.push(cost);
    }
    costs
}
