//! Sternpost's commands during the switch, and the restore afterwards.

use super::{flags, world::World};
use rand::RngExt as _;
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::cluster::START_LIMIT;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

/// Commands, with their exit code and a part of their output. The doctor's code depends on the load
/// of the machine.
const COMMANDS: [(&str, Option<i32>, &str); 8] = [
    ("doctor --cluster", None, "mixed-mode"),
    ("usage", Some(0), "key"),
    ("top --once --interval 100ms", Some(0), ""),
    ("limit list", Some(0), ""),
    (
        "limit set --prefix key --quota-keys 1",
        Some(1),
        "mixed mode",
    ),
    ("limit remove --prefix key", Some(1), ""),
    (
        "migrate --from CLIENT --now --data-dir NEW",
        Some(0),
        "Switch now",
    ),
    (
        "cluster recover --join PEERS --yes --missing-are-lost",
        Some(1),
        "Error",
    ),
];

/// The command line tool, with the variables for one member.
fn tool(world: &World, nth: usize) -> BackupTool {
    let mut variables = vec![("ETCDCTL_ENDPOINTS", world.cluster.urls(nth).1)];
    let files = [
        ("ETCDCTL_CACERT", "ca.crt"),
        ("ETCDCTL_CERT", "root.crt"),
        ("ETCDCTL_KEY", "root.key"),
        ("ETCD_PEER_TRUSTED_CA_FILE", "ca.crt"),
        ("ETCD_PEER_CERT_FILE", "member.crt"),
        ("ETCD_PEER_KEY_FILE", "member.key"),
    ];
    if world.has_tls {
        variables.extend(files.map(|(name, file)| (name, world.path(file))));
    }
    BackupTool { variables }
}

pub fn on_running_member(world: &mut World) {
    let nth = world.any_switched();
    let (line, code, said) = COMMANDS[world.rng.random_range(0..COMMANDS.len())];
    let new = tempfile::tempdir().expect("the temporary directory is writable");
    let line = line
        .replace("CLIENT", &world.cluster.urls(nth).1)
        .replace("PEERS", &world.peer_urls())
        .replace("NEW", &new.path().display().to_string());
    println!("    {line}");
    let output = tool(world, nth).run(&line.split(' ').collect::<Vec<_>>());
    let has_said = output.answer.contains(said) || output.errors.contains(said);
    assert!(
        has_said && code.is_none_or(|it| it == output.code),
        "{output:?}"
    );
}

pub fn on_stopped_member(world: &mut World, nth: usize) {
    let dir = world.cluster.member(nth).data_dir().display().to_string();
    let tool = BackupTool::default();
    match world.rng.random_range(0..3) {
        0 => tool.done(&["check", &dir]),
        1 => tool.done(&["defrag", "--data-dir", &dir]),
        _ => tool.fails(&["unlock-etcd", "--data-dir", &dir]),
    };
}

/// Saves a backup where the automatic ones will be.
pub fn save(world: &World, nth: usize) {
    tool(world, nth).done(&["backup", "save", "--url", &world.path("backups")]);
}

/// A restore without options must lead to the cluster's keys.
pub async fn restore_first_backup(world: &World) {
    let cluster = &world.cluster;
    let revision = cluster.wait_equal().await.revision;
    wait::until("the last write is in a backup", START_LIMIT, || {
        // The archive may pass to another member after the first backup.
        let has_saved = |nth| cluster.member(nth).log_text().contains("saved a backup");
        let archived = |nth| cluster.metric(nth, "sternpost_backup_archived_revision");
        let is_archived = (0..3).any(|nth| archived(nth) >= Some(revision as f64));
        (is_archived && (0..3).any(has_saved)).then_some(())
    });
    let identity = ["--identity", &flags::identity()];
    let restored = BackupTool::default().restore(&world.path("backups"), &identity);
    let mut copy = restored.target.client().await;
    let login = pb::AuthenticateRequest {
        name: "root".into(),
        password: flags::PASSWORD.into(),
    };
    // This fails unless a flag has enabled authentication.
    if let Ok(session) = copy.auth.authenticate(login).await {
        copy = copy.with_token(&session.into_inner().token);
    }
    let mut found = Vec::new();
    for mut client in [cluster.client(0), copy] {
        let all = pb::RangeRequest {
            key: "a".into(),
            range_end: "z".into(),
            ..Default::default()
        };
        found.push(
            client
                .kv
                .range(all)
                .await
                .expect("it reads")
                .into_inner()
                .kvs,
        );
    }
    assert!(found[0] == found[1], "the restored keys differ");
}
