//! Memory of an idle and of a busy server.

mod account;
mod cluster;
mod cores;
mod deletions;
mod fillers;
mod limit;
mod long_keys;
mod lowered;
mod reads;
mod resize;
mod roles;
mod shares;
mod streams;
mod writes;

use std::time::Duration;
use sternpost_conformance::http2::{self, Http2Connection};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{skip, usage, wait};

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

/// `ulimit` also counts addresses that the allocator keeps for later.
#[tokio::test]
async fn under_ulimit_freed_memory_is_unmapped() {
    let limit = ["prlimit".to_owned(), format!("--data={}", 1 << 30)];
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    responses_take_and_return_memory(&plan.under(&limit).start(), usage::mapped_data_mib).await;
}

#[tokio::test]
async fn locked_memory_is_returned_when_it_is_freed() {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    match plan.flag("--memory-mlock").try_start() {
        Ok(target) => responses_take_and_return_memory(&target, usage::rss_anon_mib).await,
        Err(log) if log.contains("locked memory limit") => skip("memory can't be locked"),
        Err(log) => panic!("{log}"),
    }
}

async fn responses_take_and_return_memory(target: &Target, used_mib: fn(u32) -> f64) {
    let request = sternpost_proto::etcdserverpb::PutRequest {
        key: "k".into(),
        value: vec![b'v'; 1 << 20].into(),
        ..Default::default()
    };
    let mut kv = target.client().await.kv;
    kv.put(request).await.expect("a put is answered");
    let before = used_mib(target.pid());
    let grown = || used_mib(target.pid()) - before;

    let unread = Http2Connection::connect(target.endpoint(), &[(http2::INITIAL_WINDOW, 0)]);
    let mut unread = unread.expect("it listens");
    for _ in 0..256 {
        let get = unread.ask("/etcdserverpb.KV/Range", b"\x0a\x01k");
        get.expect("it is sent");
    }
    let minute = Duration::from_secs(60);
    wait::until("responses take memory", minute, || {
        (grown() > 200.0).then_some(())
    });
    drop(unread);
    wait::until("it is returned", minute, || (grown() < 128.0).then_some(()));
}
