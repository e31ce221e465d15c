//! Rules and the use of quotas equal a model's, whatever clients and operators do.

use super::{LIMIT, etcdctl, finds, json, server, sternpost};
use futures_util::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::collections::BTreeMap;
use sternpost_conformance::backup_tool::restore_with_etcdutl;
use sternpost_conformance::{seeds, target::Target, wait};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;
use tonic::Code;

const PREFIXES: [&str; 3] = ["/a/", "/a/b/", "/c/"];
const LEASE: i64 = 7;

struct World {
    rng: StdRng,
    target: Target,
    files: TempDir,
    restores: usize,
    /// The length of each key's value, and whether it has the lease.
    keys: BTreeMap<String, (usize, bool)>,
    /// By prefix and kind.
    quotas: BTreeMap<(&'static str, &'static str), usize>,
}

fn used(keys: &BTreeMap<String, (usize, bool)>, (prefix, kind): (&str, &str)) -> usize {
    let inside = keys.iter().filter(|(key, _)| key.starts_with(prefix));
    match kind {
        "quota-keys" => inside.count(),
        _ => inside.map(|(key, (bytes, _))| key.len() + bytes).sum(),
    }
}

impl World {
    /// In a shared location, each restored member would look like a trial of the one before.
    fn backups(files: &TempDir, restores: usize) -> String {
        format!("file://{}/backups{restores}", files.path().display())
    }

    fn start(files: &TempDir, restores: usize) -> Target {
        let backups = Self::backups(files, restores);
        let flags =
            format!("--sternpost-backup-url={backups} --sternpost-backup-archive-interval=1s");
        server(&flags)
            .data_dir(&files.path().join(restores.to_string()))
            .start()
    }

    fn run(&self, line: &str) -> String {
        let output = sternpost(line);
        assert_eq!(output.code, 0, "{line}: {}", output.errors);
        output.answer
    }

    fn limit(&self, line: &str) -> String {
        self.run(&format!(
            "limit {line} --endpoints {}",
            self.target.endpoint()
        ))
    }

    async fn put(&mut self) {
        let key = format!(
            "{}{}",
            PREFIXES.choose(&mut self.rng).expect("a choice"),
            self.rng.random_range(0..4)
        );
        let (bytes, has_lease) = (self.rng.random_range(0..2000), self.rng.random_bool(0.3));
        let mut after = self.keys.clone();
        after.insert(key.clone(), (bytes, has_lease));
        let is_exceeded = |(quota, limit): &(&(&str, &str), &usize)| {
            used(&after, **quota) > used(&self.keys, **quota).max(**limit)
        };
        let exceeded = self
            .quotas
            .iter()
            .find(is_exceeded)
            .map(|(quota, _)| quota.0);
        let mut client = self.target.client().await;
        let _ = client
            .lease
            .lease_grant(pb::LeaseGrantRequest {
                id: LEASE,
                ttl: 3600,
            })
            .await;
        let put = pb::PutRequest {
            key: key.into(),
            value: vec![b'v'; bytes].into(),
            lease: if has_lease { LEASE } else { 0 },
            ..Default::default()
        };
        match (client.kv.put(put).await, exceeded) {
            (Ok(_), None) => self.keys = after,
            (Err(status), Some(prefix)) => {
                assert_eq!(status.code(), Code::ResourceExhausted);
                assert!(
                    status.message().contains(&format!("\"{prefix}\"")),
                    "{status}"
                );
            }
            (answer, _) => panic!("{answer:?}, but the exceeded quota is {exceeded:?}"),
        }
    }

    async fn revoke(&mut self) {
        let mut lease = self.target.client().await.lease;
        let _ = lease
            .lease_revoke(pb::LeaseRevokeRequest { id: LEASE })
            .await;
        self.keys.retain(|_, (_, has_lease)| !*has_lease);
    }

    fn delete(&mut self) {
        let prefix = PREFIXES.choose(&mut self.rng).expect("a choice");
        etcdctl(self.target.endpoint(), &format!("del --prefix {prefix}"));
        self.keys.retain(|key, _| !key.starts_with(prefix));
    }

    fn change_quota(&mut self) {
        let prefix = *PREFIXES.choose(&mut self.rng).expect("a choice");
        let (kind, max) = *[("quota-keys", 6), ("quota-bytes", 6000)]
            .choose(&mut self.rng)
            .expect("a choice");
        if self.rng.random_bool(0.4) && self.quotas.remove(&(prefix, kind)).is_some() {
            self.limit(&format!("remove --prefix {prefix} --kind {kind}"));
        } else {
            let limit = self.rng.random_range(0..max);
            self.limit(&format!("set --prefix {prefix} --{kind} {limit}"));
            self.quotas.insert((prefix, kind), limit);
        }
    }

    fn restore(&mut self, source: &str) {
        self.restores += 1;
        let dir = self.files.path().join(self.restores.to_string());
        self.run(&format!(
            "snapshot restore {source} --data-dir {}",
            dir.display()
        ));
        self.target = Self::start(&self.files, self.restores);
    }

    fn restore_snapshot(&mut self) {
        let file = self.files.path().join("snapshot.db");
        etcdctl(
            self.target.endpoint(),
            &format!("snapshot save {}", file.display()),
        );
        restore_with_etcdutl(&file);
        self.target.kill();
        self.restore(&file.display().to_string());
    }

    /// The last change of the rules comes after the full backup, so it is only in the archive.
    fn restore_backup(&mut self) {
        wait::until("a full backup", LIMIT, || {
            let metrics = self.target.get("/metrics").body;
            let is_saved = |line: &str| {
                line.starts_with("sternpost_backup_last_success_timestamp_seconds ")
                    && !line.ends_with(" 0")
            };
            metrics.lines().any(is_saved).then_some(())
        });
        self.change_quota();
        self.target.stop();
        self.restore(&Self::backups(&self.files, self.restores));
    }

    fn check(&self) {
        let listed = json(&self.limit("list -w json"));
        let listed = listed.as_array().expect("a list").iter();
        let listed =
            listed.map(|it| serde_json::json!([it["prefix"], it["kind"], it["limit"], it["used"]]));
        let expected = self.quotas.iter();
        let expected = expected.map(|(quota, limit)| {
            serde_json::json!([quota.0, quota.1, limit, used(&self.keys, *quota)])
        });
        assert_eq!(Vec::from_iter(listed), Vec::from_iter(expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_survive_restarts_snapshots_and_backups() {
    for seed in seeds("1", "1-30") {
        println!("seed {seed}");
        let files = TempDir::new().unwrap();
        let mut world = World {
            rng: StdRng::seed_from_u64(seed),
            target: World::start(&files, 0),
            files,
            restores: 0,
            keys: BTreeMap::new(),
            quotas: BTreeMap::new(),
        };
        for round in 0..4 {
            for _ in 0..30 {
                match world.rng.random_range(0..12) {
                    0 | 1 => world.change_quota(),
                    2 => world.delete(),
                    3 => world.revoke().await,
                    _ => world.put().await,
                }
            }
            world.check();
            match (seed + round) % 3 {
                0 => {
                    world.target.kill();
                    world.target.restart();
                }
                1 => world.restore_backup(),
                _ => world.restore_snapshot(),
            }
            world.check();
        }
        assert_eq!(etcdctl(world.target.endpoint(), "alarm list"), "");
    }
}

#[test]
fn only_root_changes_rules_and_no_rule_locks_it_out() {
    let files = TempDir::new().unwrap();
    let audit = files.path().join("audit");
    let target = server(&format!("--bcrypt-cost=4 --audit-log={}", audit.display())).start();
    for line in ["user add root:pw", "user add ann:pw", "auth enable"] {
        etcdctl(target.endpoint(), line);
    }
    let limit = |user: &str, line: &str| {
        sternpost(&format!(
            "limit {line} --user {user}:pw --endpoints {}",
            target.endpoint()
        ))
    };
    for (user, line, error) in [
        ("ann", "set --client user:root --writes 1", "root"),
        (
            "root",
            "set --client ann --writes 1",
            "the client must be user:NAME",
        ),
        (
            "root",
            "set --client user:ann --quota-keys 1",
            "can't have a client",
        ),
        (
            "root",
            "set --prefix /a/ --quota-bytes much",
            "a size such as 500MiB",
        ),
        ("root", "set --prefix /a/ --writes 1 --for 0", "omit --for"),
        ("root", "remove --prefix /a/", "no rule has exactly"),
    ] {
        let output = limit(user, line);
        assert!(
            output.code != 0 && output.errors.contains(error),
            "{line}: {}",
            output.errors
        );
    }
    assert_eq!(
        limit("root", "set --client user:root --writes 1 --read-bytes 1").code,
        0
    );
    assert_eq!(limit("root", "set --prefix /a/ --quota-keys 0").code, 0);
    finds(
        "prefix-quota",
        &format!("--user root:pw --endpoints {}", target.endpoint()),
    );
    assert_eq!(limit("root", "remove --client user:root").code, 0);
    assert_eq!(limit("root", "remove --prefix /a/").answer, "no rules\n");
    wait::until("the change is audited", LIMIT, || {
        let lines = std::fs::read_to_string(&audit).unwrap();
        let mut lines = lines.lines().map(json);
        lines.find(|it| {
            it["user"] == "root"
                && it["code"] == "OK"
                && it["what"]["set"][0]["kind"] == "quota-keys"
        })
    });
}

#[test]
fn rules_need_the_feature_level() {
    let target = server("--sternpost-keep-feature-level").start();
    let output = sternpost(&format!(
        "limit set --prefix /a/ --writes 1 --endpoints {}",
        target.endpoint()
    ));
    assert!(
        output.errors.contains("limits need feature level 2"),
        "{}",
        output.errors
    );
}

pub fn set(target: &Target, rule: &str) {
    let output = sternpost(&format!(
        "limit set {rule} --endpoints {}",
        target.endpoint()
    ));
    assert_eq!(output.code, 0, "{}", output.errors);
}

pub fn put_of(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_list_delays_neither_health_checks_nor_a_small_prefix_that_it_includes() {
    let target = server("").start();
    let mut client = target.client().await;
    client.kv.put(put_of("/big/a", 1_000_000)).await.unwrap();
    set(&target, "--prefix /small/ --read-bytes 1000");
    etcdctl(target.endpoint(), "get --prefix /");
    etcdctl(target.endpoint(), "get --prefix /small/");
    set(&target, "--client 127.0.0.1 --read-bytes 1000");
    etcdctl(target.endpoint(), "get --prefix /big/");
    etcdctl(target.endpoint(), "get health");
}

#[tokio::test]
async fn denied_writes_do_not_use_up_the_rate_of_a_prefix() {
    let target = server("--bcrypt-cost=4").start();
    set(&target, "--prefix /a/ --writes 1");
    for line in ["user add root:pw", "auth enable"] {
        etcdctl(target.endpoint(), line);
    }
    let puts = (0..100).map(|number| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put_of(
            &format!("/a/{number}"),
            1,
        ))),
    });
    let txn = pb::TxnRequest {
        success: puts.collect(),
        ..Default::default()
    };
    assert!(target.client().await.kv.txn(txn).await.is_err());
    etcdctl(target.endpoint(), "--user root:pw put /a/k v");
}

#[tokio::test]
async fn requests_that_wait_for_a_rate_leave_memory_for_others() {
    let target = server("--sternpost-memory-limit=256MiB").start();
    set(&target, "--prefix /slow/ --writes 1");
    let mut client = target.client().await;
    let slow = (0..60).map(|_| {
        let mut kv = client.kv.clone();
        Box::pin(async move { kv.put(put_of("/slow/k", 400_000)).await })
    });
    let mut slow: FuturesUnordered<_> = slow.collect();
    while slow.next().await.expect("some are refused").is_ok() {}
    assert!(slow.len() > 30, "the others wait");
    client.kv.put(put_of("/other", 1_000_000)).await.unwrap();
    set(&target, "--prefix /calm/ --writes 20");
    let calm = (0..40).map(async |_| client.kv.clone().put(put_of("/calm/k", 50_000)).await);
    try_join_all(calm)
        .await
        .expect("another tenant may wait too");
}

#[tokio::test]
async fn warnings_and_temporary_rates_keep_the_permanent_rule() {
    let target = server("").without_fsync().start();
    let limits = |line: &str| {
        let output = sternpost(&format!(
            "limit {line} -w json --endpoints {}",
            target.endpoint()
        ));
        let rules = json(&output.answer);
        let rules = rules.as_array().expect(&output.errors).iter();
        Vec::from_iter(rules.filter_map(|it| it["limit"].as_u64()))
    };
    set(&target, "--prefix /a/ --quota-keys 2 --read-bytes 3");
    set(&target, "--prefix /a/ --quota-keys 1 --warn");
    let temporary = "set --prefix /a/ --read-bytes 1MB --for 1d";
    assert_eq!(limits(temporary), [3, 1_000_000, 2, 1]);
    let mut kv = target.client().await.kv;
    for (key, fits) in [("/a/1", true), ("/a/2", true), ("/a/3", false)] {
        assert_eq!(kv.put(put_of(key, 1000)).await.is_ok(), fits);
        // At the permanent rate, the second read would time out.
        etcdctl(target.endpoint(), "get /a/1");
    }
    assert_eq!(limits("remove --prefix /a/ --only temporary"), [3, 2, 1]);
    assert_eq!(limits("remove --prefix /a/ --only warning"), [3, 2]);
    limits(temporary);
    assert_eq!(limits("set --prefix /a/ --read-bytes 4"), [4, 2]);
    limits(temporary);
    assert_eq!(limits("remove --prefix /a/ --only permanent"), [1_000_000]);
}

#[test]
fn a_restored_warning_is_removed_without_its_quota() {
    let (target, files) = (server("").start(), TempDir::new().unwrap());
    set(&target, "--prefix /a/ --quota-keys 2");
    set(&target, "--prefix /a/ --quota-keys 1 --warn");
    let dir = files.path().display();
    etcdctl(target.endpoint(), &format!("snapshot save {dir}/db"));
    sternpost(&format!("snapshot restore {dir}/db --data-dir {dir}/data"));
    let plan = server("--sternpost-keep-feature-level");
    let restored = plan.data_dir(&files.path().join("data")).start();
    let at = restored.endpoint();
    let output = sternpost(&format!(
        "limit remove --prefix /a/ --only warning --endpoints {at}"
    ));
    assert!(
        output.answer.contains("enforce") && !output.answer.contains("warn"),
        "{}{}",
        output.answer,
        output.errors
    );
}
