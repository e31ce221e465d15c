//! Sternpost replaces each supported etcd in every way while kube-apiserver writes, and each etcd
//! comes back from every stage.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use sternpost_conformance::kubernetes::api_server::ApiServer;
use sternpost_conformance::replacement::{Order, Replacement, Way};
use sternpost_conformance::target::Kind;
use tokio::runtime::Runtime;

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

/// Creates objects until `is_done`. Returns the names of those whose creation was acknowledged.
fn create_objects(server: &ApiServer, is_done: &AtomicBool) -> Vec<String> {
    let names = (0..).map(|number| format!("object-{number}"));
    let names = names.take_while(|_| !is_done.load(Ordering::Relaxed));
    let is_created = |name: &String| {
        std::thread::sleep(Duration::from_millis(50));
        let body = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
        server.try_create(CONFIG_MAPS, &body).is_ok()
    };
    names.filter(is_created).collect()
}

/// Ends the writer also when the test panics.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn replace(version: &str, size: usize, way: Way, order: Order) {
    let runtime = Runtime::new().expect("a runtime starts");
    let settle = "--sternpost-mixed-settle-time=1s";
    let started = Replacement::start_with(version, size, settle, 4, ApiServer::start);
    let (mut run, server) = runtime.block_on(started);
    let is_done = AtomicBool::new(false);
    let created = std::thread::scope(|scope| {
        let (writer, guard) = (
            scope.spawn(|| create_objects(&server, &is_done)),
            SetOnDrop(&is_done),
        );
        (0..size).for_each(|_| runtime.block_on(run.forward(way, order)));
        run.cluster.wait_native();
        drop(guard);
        writer.join().expect("the writer never panics")
    });
    let listed = server.list(CONFIG_MAPS);
    assert!(!created.is_empty());
    for name in &created {
        assert!(listed.contains(&format!("\"{name}\"")), "{name} is lost");
    }
    drop(server);
    let (pause, objects) = (runtime.block_on(run.finish()), created.len());
    println!(
        "etcd {version}, {size} members, {way:?}, {order:?}: {objects} objects, pause {pause:?}"
    );
}

fn replace_in_every_way(version: &str) {
    for size in [3, 5] {
        for way in [Way::InPlace, Way::ByAdding] {
            for order in [Order::LeaderFirst, Order::LeaderLast] {
                replace(version, size, way, order);
            }
        }
    }
}

#[test]
fn etcd_3_5_is_replaced() {
    replace_in_every_way("3.5");
}

#[test]
fn etcd_3_6_is_replaced() {
    replace_in_every_way("3.6");
}

#[test]
fn etcd_3_7_is_replaced() {
    replace_in_every_way("3.7");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_etcd_comes_back_from_every_stage() {
    for version in ["3.5", "3.6", "3.7"] {
        let mut run = Replacement::start(version, 3, "--sternpost-keep-mixed", 3).await;
        for (stage, leader) in [(1, Kind::Etcd), (2, Kind::Sternpost), (3, Kind::Etcd)] {
            for _ in 0..stage {
                run.forward(Way::InPlace, Order::LeaderFirst).await;
            }
            for _ in 0..stage {
                run.back(leader).await;
            }
        }
        println!("etcd {version}: pause {:?}", run.finish().await);
    }
}
