//! The flags that say how a restore keeps revisions from repeating (docs/adr/0047).

use crate::failure::Failure;
use chrono::Utc;
use clap::Args;
use sternpost_backup::unused_revision;

/// Flags that keep a restored cluster from using revisions again.
#[derive(Args, Debug, Default)]
pub struct BumpFlags {
    /// Jump to an unused revision now, and compact the history, so that all watching clients list
    /// their keys again. By default, the first write jumps, and only clients that have seen lost
    /// revisions list again
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", action = clap::ArgAction::Set)]
    raise_revision: Option<bool>,
    /// Continue with the next revision, as etcd does. You must then restart all clients that have
    /// seen later revisions
    #[arg(long)]
    keep_revision: bool,
    /// Add this number to the revision, so that it is above all revisions that clients have seen
    #[arg(long, value_name = "REVISIONS", default_value_t = 0)]
    bump_revision: u64,
    /// Compact all revisions, so that watchers notice the gap; required with --bump-revision
    #[arg(long)]
    mark_compacted: bool,
}

/// How a restore changes the revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bump {
    None,
    /// The cluster jumps before it creates a revision.
    Due,
    By(i64),
    /// Above every revision that clients can have seen.
    Unused,
}

impl BumpFlags {
    /// Checks the combination of the flags.
    pub fn bump(&self) -> Result<Bump, Failure> {
        let refuse = |text: &str| Err(Failure::Arguments(text.to_owned()));
        if self.mark_compacted != (self.bump_revision > 0) {
            return refuse("--mark-compacted required if --revision-bump > 0");
        }
        let Ok(by) = i64::try_from(self.bump_revision) else {
            return Err(Failure::Work(
                "--bump-revision: the resulting revision is too large".to_owned(),
            ));
        };
        match (self.raise_revision, self.keep_revision, by) {
            (None, false, 0) => Ok(Bump::Due),
            (Some(true), false, 0) => Ok(Bump::Unused),
            (None | Some(false), _, 0) => Ok(Bump::None),
            (None | Some(false), false, by) => Ok(Bump::By(by)),
            _ => refuse("pass only one of --raise-revision, --keep-revision and --bump-revision"),
        }
    }
}

impl Bump {
    /// The number to add to the `restored` revision. `known` is the highest one in the backups.
    pub fn amount(self, restored: i64, known: i64) -> i64 {
        match self {
            Self::None | Self::Due => 0,
            Self::By(by) => by,
            Self::Unused => unused_revision(known.max(restored), Utc::now()) - restored,
        }
    }

    /// The consequences for clients, or for the other hosts, of adding `amount`.
    pub fn advice(self, restored: i64, known: i64, amount: i64) -> Option<String> {
        match self {
            Self::Unused => Some(format!(
                "raised the revision: on the other hosts of this cluster, use --bump-revision {amount} --mark-compacted instead of --raise-revision"
            )),
            Self::None | Self::By(_)
                if known > restored && known >= restored.saturating_add(amount) =>
            {
                Some(format!(
                    "warning: the sources reach revision {known}, so the cluster will repeat revisions that clients have seen: restart clients that watch or cache, or restore without flags for the revision"
                ))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradictory_flags_are_refused() {
        for (raise_revision, keep_revision, bump_revision, mark_compacted) in [
            (None, false, 0, true),
            (None, false, 5, false),
            (Some(true), false, 5, true),
            (Some(true), true, 0, false),
            (None, true, 5, true),
        ] {
            let flags = BumpFlags {
                raise_revision,
                keep_revision,
                bump_revision,
                mark_compacted,
            };
            assert!(matches!(flags.bump(), Err(Failure::Arguments(_))));
        }
    }

    #[test]
    fn a_restore_warns_unless_it_passes_the_known_revisions() {
        for (bump, known, warns) in [
            (Bump::None, 0, false),
            (Bump::None, 3, true),
            (Bump::By(100), 102, true),
            (Bump::By(100), 101, false),
            (Bump::Unused, 1 << 60, false),
        ] {
            let amount = bump.amount(2, known);
            let advice = bump.advice(2, known, amount).unwrap_or_default();
            assert_eq!(advice.starts_with("warning"), warns, "{bump:?}");
            assert!(warns || 2 + amount > known);
        }
    }
}
