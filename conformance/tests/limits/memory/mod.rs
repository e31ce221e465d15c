//! Memory of an idle and of a busy server.

mod cluster;
mod limit;
mod streams;
mod writes;

use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::usage;

/// Limit for the private memory of an idle server, about twice its actual usage.
const OWN_MAX_MIB: f64 = 12.0;

#[tokio::test]
async fn an_idle_server_is_small() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let mut kv = target.client().await.kv;
    let request = sternpost_proto::etcdserverpb::PutRequest {
        key: "k".into(),
        value: "v".into(),
        ..Default::default()
    };
    kv.put(request).await.expect("a put is answered");
    let own = usage::rss_anon_mib(target.pid());
    println!("{own:.1} MiB of private memory");
    assert!(own < OWN_MAX_MIB, "{own:.1} MiB of private memory");
}
