//! Sternpost replaces etcd one member at a time, and the way back, under load. `make conformance`
//! adds the other versions, sizes and orders (`ecosystem/replacement.rs`).

use sternpost_conformance::replacement::{Order, Replacement, Way};
use sternpost_conformance::target::Kind;

async fn replace_three(way: Way, order: Order) {
    let mut run = Replacement::start("3.7", 3, "--sternpost-mixed-settle-time=1s", 1).await;
    for _ in 0..3 {
        run.forward(way, order).await;
    }
    run.cluster.wait_native();
    println!("longest pause: {:?}", run.finish().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_place_with_the_leader_first() {
    replace_three(Way::InPlace, Order::LeaderFirst).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn by_adding_with_the_leader_last() {
    replace_three(Way::ByAdding, Order::LeaderLast).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_members_go_back_to_etcd() {
    let mut run = Replacement::start("3.7", 3, "--sternpost-keep-mixed", 2).await;
    for _ in 0..2 {
        run.forward(Way::InPlace, Order::LeaderLast).await;
    }
    for leader in [Kind::Sternpost, Kind::Etcd] {
        run.back(leader).await;
    }
    println!("longest pause: {:?}", run.finish().await);
}
