//! Tests the space quota: which errors are returned once it is exceeded, which requests are still
//! served, and how the server recovers.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

const QUOTA: i64 = 64 << 20;
/// The size of each value. Values are random, so that compression saves no space.
const VALUE: usize = 512 << 10;
/// Number of keys. They are overwritten, so that a compaction has revisions to remove.
const KEYS: u64 = 8;
/// Time limit for `dbSize` to shrink. The test has to wait, because defragmentation runs in the
/// background.
const SHRINK_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn sternpost_recovers_from_nospace() {
    recovers_from_nospace(Kind::Sternpost).await;
}

#[tokio::test]
#[ignore = "tests only etcd: make conformance"]
async fn the_reference_recovers_from_nospace() {
    recovers_from_nospace(Kind::Etcd).await;
}

async fn recovers_from_nospace(kind: Kind) {
    let target = Plan::new(kind)
        .without_fsync()
        .flag(&format!("--quota-backend-bytes={QUOTA}"))
        .start();
    let mut client = target.client().await;
    let revision = fill(&mut client).await;
    refused_and_served(&mut client, &target).await;
    let full = db_size(&mut client).await;
    assert!(full * 10 > QUOTA * 9, "full at {full} of {QUOTA}");

    let compaction = pb::CompactionRequest {
        revision,
        physical: true,
    };
    client
        .kv
        .compact(compaction)
        .await
        .expect("compaction works under the alarm");
    client
        .maintenance
        .defragment(pb::DefragmentRequest {})
        .await
        .expect("so does defragment");
    // The size must shrink without any further writes.
    wait::until_async("dbSize falls below half", SHRINK_LIMIT, || {
        let mut client = client.clone();
        async move { (db_size(&mut client).await < full / 2).then_some(()) }
    })
    .await;
    still_refused_until_disarmed(&mut client).await;
    put(&mut client, b"after", Bytes::from_static(b"x"))
        .await
        .expect("space is available again");
    assert_eq!(target.get("/health").status, 200);
}

/// The server recovers without an operator's help. Only two routine jobs run: a client compacts, as
/// the Kubernetes API server does, and a cron job defragments any member that uses more than 80 %
/// of the quota. Neither job clears alarms.
#[tokio::test]
async fn sternpost_recovers_with_only_compaction_and_a_defrag_cron_job() {
    let target = Plan::new(Kind::Sternpost)
        .without_fsync()
        .flag(&format!("--quota-backend-bytes={QUOTA}"))
        .flag("--sternpost-disarm-nospace")
        .start();
    let mut client = target.client().await;
    let revision = fill(&mut client).await;
    cron_job(&target);
    let refused = put(&mut client, b"before", Bytes::new()).await;
    no_space(&refused.expect_err("nothing has been compacted yet"));
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    client.kv.compact(request).await.expect("it is served");
    wait::until_async("a put is accepted", SHRINK_LIMIT, || {
        cron_job(&target);
        let mut client = client.clone();
        async move { put(&mut client, b"after", Bytes::new()).await.ok() }
    })
    .await;
    assert_eq!(target.get("/health").status, 200);
}

/// One run of the cron job.
fn cron_job(target: &Target) {
    let metrics = target.get("/metrics").body;
    let quota = metrics.lines().find_map(|line| {
        let value = line.strip_prefix("etcd_server_quota_backend_bytes ")?;
        value.parse::<f64>().ok()
    });
    let run = |words: &[&str]| {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let output = etcdctl(target.endpoint(), &words, "", None);
        assert_eq!(output.end, "0", "{output}");
        output.stdout
    };
    let status = run(&["endpoint", "status", "-w", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let size = status[0]["Status"]["dbSize"].as_f64().expect("a number");
    if size > quota.expect("the metric is there") * 0.8 {
        let _finished = run(&["defrag"]);
    }
}

/// Overwrites keys until a write is rejected. Returns the revision of the last write.
async fn fill(client: &mut Client) -> i64 {
    let mut rng = StdRng::seed_from_u64(6);
    let mut revision = 1;
    for written in 0.. {
        assert!(
            written * VALUE as u64 <= 2 * QUOTA.unsigned_abs(),
            "never full"
        );
        let mut value = vec![0; VALUE];
        rng.fill(&mut value[..]);
        let key = format!("k{}", written % KEYS);
        match put(client, key.as_bytes(), value.into()).await {
            Ok(made) => revision = made,
            Err(status) => {
                no_space(&status);
                break;
            }
        }
    }
    revision
}

async fn refused_and_served(client: &mut Client, target: &Target) {
    let range = pb::RangeRequest {
        key: "k0".into(),
        ..Default::default()
    };
    let alarms = alarms(client, pb::alarm_request::AlarmAction::Get).await;
    assert_eq!(alarms.len(), 1, "{alarms:?}");
    assert_eq!(alarms[0].alarm, pb::AlarmType::Nospace as i32);
    let status = client.maintenance.status(pb::StatusRequest {}).await;
    let status = status.expect("status is served").into_inner();
    assert!(
        status.errors.iter().any(|text| text.contains("NOSPACE")),
        "{:?}",
        status.errors
    );
    assert_eq!(status.db_size_quota, QUOTA);

    let put = put(client, b"small", Bytes::new()).await;
    no_space(&put.expect_err("even the smallest put is refused"));
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 1 };
    no_space(
        &client
            .lease
            .lease_grant(grant)
            .await
            .expect_err("so is a lease"),
    );
    client
        .kv
        .range(range.clone())
        .await
        .expect("reads are served");
    let delete = pb::DeleteRangeRequest {
        key: "k0".into(),
        ..Default::default()
    };
    let deleted = client
        .kv
        .delete_range(delete)
        .await
        .expect("deletes are served");
    assert_eq!(deleted.into_inner().deleted, 1);
    let health = target.get("/health");
    assert_eq!(health.status, 503);
    assert_eq!(
        health.body.trim_end(),
        r#"{"health":"false","reason":"ALARM NOSPACE"}"#
    );
    assert_eq!(target.get("/readyz").status, 200);
}

async fn still_refused_until_disarmed(client: &mut Client) {
    let refused = put(client, b"before", Bytes::from_static(b"x")).await;
    no_space(&refused.expect_err("the alarm outlives the lack of space"));
    let cleared = alarms(client, pb::alarm_request::AlarmAction::Deactivate).await;
    assert_eq!(cleared.len(), 1, "{cleared:?}");
}

/// Lists the alarms, or clears the alarm NOSPACE of this member.
async fn alarms(
    client: &mut Client,
    action: pb::alarm_request::AlarmAction,
) -> Vec<pb::AlarmMember> {
    let status = client.maintenance.status(pb::StatusRequest {}).await;
    let header = status.expect("status is served").into_inner().header;
    let request = pb::AlarmRequest {
        action: action as i32,
        member_id: header.expect("status has a header").member_id,
        alarm: pb::AlarmType::Nospace as i32,
    };
    let reply = client.maintenance.alarm(request).await;
    reply.expect("alarms are served").into_inner().alarms
}

async fn put(client: &mut Client, key: &[u8], value: Bytes) -> Result<i64, Status> {
    let request = pb::PutRequest {
        key: Bytes::copy_from_slice(key),
        value,
        ..Default::default()
    };
    let reply = client.kv.put(request).await?.into_inner();
    Ok(reply.header.map_or(0, |header| header.revision))
}

async fn db_size(client: &mut Client) -> i64 {
    let status = client.maintenance.status(pb::StatusRequest {}).await;
    status.expect("status is served").into_inner().db_size
}

fn no_space(status: &Status) {
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    assert_eq!(
        status.message(),
        "etcdserver: mvcc: database space exceeded"
    );
}
