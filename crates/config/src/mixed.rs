//! The effect of each Sternpost flag and each command in mixed mode, in which other members may run
//! etcd.
//!
//! Operators add our flags in the same edit as the binary. So no flag is refused, and a feature that
//! waits must not hold back space, writes or a shutdown. The help texts and the log read this table,
//! and tests fail if it lacks a flag or a command, or differs from `docs/start/from-etcd.md`.

use crate::{Config, flags::FLAGS};

/// The effect of a flag or a command in mixed mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InMixedMode {
    /// It has its usual effect on Sternpost members.
    Works,
    /// It has no effect until the mode ends, and then needs no restart.
    Waits,
    /// It fails, and changes nothing.
    Refused,
}

use InMixedMode::{Refused, Waits, Works};

/// A `*` stands for the rest of a name.
const RULES: &[(&str, InMixedMode)] = &[
    // The archive links states by their digests, which differ between members until the mode ends.
    ("--sternpost-backup-archive-interval", Waits),
    ("--sternpost-backup-*", Works),
    // etcd members don't answer the surveys of automatic membership.
    ("--sternpost-join", Waits),
    ("--sternpost-cluster-size", Waits),
    ("--sternpost-statefulset", Waits),
    ("--sternpost-replace-lost-members", Waits),
    ("--sternpost-peer-tls-rollout", Waits),
    ("--sternpost-restore-*", Waits),
    ("--sternpost-if-backups-exist", Waits),
    // These propose only entries that etcd has too.
    ("--sternpost-root-password-file", Works),
    ("--sternpost-reset-root-password", Works),
    ("--sternpost-disarm-nospace", Works),
    ("--sternpost-promote-learners", Works),
    // These propose nothing while an etcd member is listed.
    ("--sternpost-leader-priority", Works),
    ("--sternpost-move-leader-hold", Works),
    ("--sternpost-peer-default-ca-file", Works),
    ("--sternpost-console", Works),
    ("--sternpost-usage", Works),
    ("--sternpost-memory-limit", Works),
    ("--sternpost-scrub-rate", Works),
    ("--sternpost-compression", Works),
    ("--sternpost-keep-mixed", Works),
    ("--sternpost-mixed-settle-time", Works),
    ("--sternpost-keep-feature-level", Works),
    // This needs `--force-new-cluster`, which ends the mode.
    ("--sternpost-raise-revision", Works),
    // etcd members would ignore the rules.
    ("limit set", Refused),
    ("limit remove", Refused),
    // etcd's files lack the member's later votes and entries.
    ("unlock-etcd", Refused),
    ("limit list", Works),
    ("snapshot *", Works),
    ("backup *", Works),
    ("cluster recover", Works),
    ("migrate", Works),
    ("doctor", Works),
    ("usage", Works),
    ("top", Works),
    ("history", Works),
    ("undo", Works),
    ("check", Works),
    ("hashkv", Works),
    ("defrag", Works),
    ("version", Works),
    ("completion", Works),
    ("write-man-pages", Works),
];

impl InMixedMode {
    /// Looks up a flag such as `--sternpost-join`, or a command such as `limit set`. Returns `None`
    /// for etcd's flags.
    pub fn of(name: &str) -> Option<Self> {
        let matches = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        };
        let found = RULES.iter().find(|(pattern, _)| matches(pattern));
        found.map(|(_, effect)| *effect)
    }

    /// The end of the help text of a flag or a command.
    pub fn note(name: &str) -> &'static str {
        match Self::of(name) {
            Some(Waits) => " [waits in mixed mode]",
            Some(Refused) => " [refused in mixed mode]",
            Some(Works) | None => "",
        }
    }
}

impl Config {
    /// The flags that differ from their defaults, and have no effect until mixed mode ends.
    pub fn flags_waiting_in_mixed_mode(&self) -> Vec<String> {
        let waiting = FLAGS.iter().filter_map(|flag| {
            let name = format!("--{}", flag.name);
            InMixedMode::of(&name).filter(|effect| *effect == Waits)?;
            let mut without = self.clone();
            without.set(&flag.name, flag.default);
            (without != *self).then_some(name)
        });
        waiting.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_of_ours_works_or_waits() {
        for flag in FLAGS.iter().filter(|it| it.name.starts_with("sternpost-")) {
            let effect = InMixedMode::of(&format!("--{}", flag.name));
            assert!(matches!(effect, Some(Works | Waits)), "{}", flag.name);
        }
    }

    #[test]
    fn the_manual_has_the_same_rules() {
        let page = include_str!("../../../docs/start/from-etcd.md");
        for (name, effect) in RULES {
            let mut rows = page.lines().filter_map(|row| row.split_once(" | "));
            let row = rows.find(|(names, _)| names.contains(&format!("`{name}`")));
            let (said, meant) = (row.map_or("works", |it| it.1), format!("{effect:?}"));
            assert!(said.starts_with(&meant.to_lowercase()), "{name}: {said}");
        }
    }

    #[test]
    fn only_flags_that_are_set_are_reported_as_waiting() {
        let config = Config {
            sternpost_backup_url: "/backups".to_owned(),
            sternpost_peer_tls_rollout: true,
            ..Config::default()
        };
        let waiting = config.flags_waiting_in_mixed_mode();
        assert_eq!(waiting, ["--sternpost-peer-tls-rollout"]);
    }
}
