//! The flags that an operator adds in the same edit as the binary.

use super::world::World;
use rand::RngExt as _;
use std::path::PathBuf;
use sternpost_conformance::binaries;

/// The content of `--sternpost-root-password-file`.
pub const PASSWORD: &str = "switch-Passw0rd";

/// Each of these is set on half of the members, to one of its values.
const OPTIONAL: [(&str, &str); 17] = [
    ("backup-archive-interval", "200ms|1s"),
    ("backup-bandwidth", "10000000"),
    ("backup-compress", "true"),
    ("backup-keep-for", "7d"),
    ("backup-retention", "1|9"),
    ("backup-schedule", "* * * * *"),
    ("compression", "lz4|zstd"),
    ("console", "read|write"),
    ("disarm-nospace", "true"),
    ("keep-feature-level", "true"),
    ("leader-priority", "-1|1|2"),
    ("memory-limit", "512MiB"),
    ("move-leader-hold", "2s"),
    ("peer-default-ca-file", "absent.crt"),
    ("promote-learners", "true"),
    ("scrub-rate", "0|4096"),
    ("usage", "true"),
];
/// The same for the flags that need `--sternpost-join`.
const WITH_JOIN: [(&str, &str); 4] = [
    ("cluster-size", "3|5"),
    ("if-backups-exist", "wait|restore"),
    ("peer-tls-rollout", "true"),
    ("replace-lost-members", "true"),
];

/// The file with the key that decrypts the backups.
pub fn identity() -> String {
    let file = binaries::conformance_dir().join("testdata/age-key.txt");
    file.display().to_string()
}

/// Draws the flags of one member, as environment variables.
pub fn draw(world: &mut World) -> Vec<(String, PathBuf)> {
    let (backups, peers) = (world.path("backups"), world.peer_urls());
    let keys = std::fs::read_to_string(identity()).expect("the file exists");
    let recipient = keys.split_whitespace().find(|it| it.starts_with("age1"));
    let password = world.path("password");
    let mut set = vec![("backup-url", &*backups), ("mixed-settle-time", "1s")];
    let mut optional = OPTIONAL.to_vec();
    optional.push((
        "backup-recipients",
        recipient.expect("the file has the public key"),
    ));
    if world.joins {
        set.push(("join", &peers));
        optional.extend(WITH_JOIN);
        optional.push(("restore-url", &backups));
    }
    if world.has_tls && world.rng.random() {
        world.files.write("password", PASSWORD);
        set.push(("root-password-file", &password));
        optional.push(("reset-root-password", "true"));
    }
    for (name, values) in optional {
        let values: Vec<&str> = values.split('|').collect();
        if world.rng.random() {
            set.push((name, values[world.rng.random_range(0..values.len())]));
        }
    }
    let variable = |name: &str| format!("ETCD_STERNPOST_{}", name.to_uppercase().replace('-', "_"));
    set.iter()
        .map(|(name, value)| (variable(name), value.into()))
        .collect()
}
