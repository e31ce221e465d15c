//! Single loads that must not hurt innocent clients. The lowest memory limit keeps them short.

use super::client::{Tenant, WatchStream, put, watch};
use super::load::{Burst, Call, Data, Load};
use super::trial::{has_slow_disks, serve, start_on_slow_disk};
use std::time::Duration;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb::kv_client::KvClient;

fn small_member() -> Plan {
    Plan::new(Kind::Sternpost).flag("--sternpost-memory-limit=128MiB")
}

/// With fewer than 20 updates for each sync, the last ones would time out.
#[test]
fn conditional_updates_share_their_syncs() {
    if !has_slow_disks() {
        return;
    }
    let target = start_on_slow_disk(small_member(), Duration::from_millis(250));
    let load = Load::Burst(Burst {
        call: Call::Update,
        data: Data {
            keys: 560,
            value_bytes: 10,
        },
        connections: 1,
    });
    serve(target.endpoint(), &[load]).unwrap();
}

#[test]
fn idle_watches_leave_room_for_other_clients() {
    let target = small_member().without_fsync().start();
    let load = Load::Watches {
        connections: 60,
        streams: 1,
        watches: 1000,
        pause: Duration::ZERO,
    };
    serve(target.endpoint(), &[load]).unwrap();
}

#[test]
fn a_paused_watch_blocks_no_other_client() {
    let target = small_member().without_fsync().start();
    let load = Load::Deletion {
        data: Data {
            keys: 62,
            value_bytes: 500_000,
        },
        watchers: 1,
        pause: Duration::from_secs(1),
    };
    serve(target.endpoint(), &[load]).unwrap();
}

/// Watches of long keys fill the memory, because unlike a burst of puts, they keep it full.
#[tokio::test]
async fn a_refused_watch_does_not_end_its_stream() {
    let target = small_member().without_fsync().start();
    let tenant = Tenant::new(target.endpoint(), &"long".repeat(8000));
    let wire = tenant.connect().await.unwrap();
    let mut stream = WatchStream::open(&wire, watch("first".into()))
        .await
        .unwrap();
    for nth in 0.. {
        assert!(
            nth < 4200,
            "the keys exceed the limit, but no watch was refused"
        );
        stream.add(tenant.key(nth));
        if stream.response().await.unwrap().canceled {
            break;
        }
    }
    let mut other = KvClient::new(tenant.connect().await.unwrap());
    other.put(put("first".into(), 10)).await.unwrap();
    let event = tokio::time::timeout(Duration::from_secs(30), stream.receive(1));
    event.await.expect("the first watch goes on").unwrap();
}
