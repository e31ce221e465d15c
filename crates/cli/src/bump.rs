//! The flags by which a restore raises the revision.

use crate::failure::Failure;
use chrono::Utc;
use clap::Args;
use sternpost_backup::unused_revision;

/// Flags that keep a restored cluster from using revisions again.
#[derive(Args, Debug, Default)]
pub struct BumpFlags {
    /// Continue at a revision above any that clients can have seen, and compact the history, so
    /// that watching clients list their keys again
    #[arg(long, value_name = "true|false", default_value = "false", num_args = 0..=1,
        require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    raise_revision: bool,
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
        match (self.raise_revision, i64::try_from(self.bump_revision)) {
            (true, Ok(0)) => Ok(Bump::Unused),
            (true, _) => refuse("pass either --raise-revision or --bump-revision"),
            (false, Ok(0)) => Ok(Bump::None),
            (false, Ok(by)) => Ok(Bump::By(by)),
            (false, Err(_)) => Err(Failure::Work(
                "--bump-revision: the resulting revision is too large".to_owned(),
            )),
        }
    }
}

impl Bump {
    /// The number to add to the `restored` revision. `known` is the highest one in the backups.
    pub fn amount(self, restored: i64, known: i64) -> i64 {
        match self {
            Self::None => 0,
            Self::By(by) => by,
            Self::Unused => unused_revision(known.max(restored), Utc::now()) - restored,
        }
    }

    /// The consequences for clients, or for the other hosts, of adding `amount`.
    pub fn advice(self, restored: i64, known: i64, amount: i64) -> Option<String> {
        const REMEDY: &str =
            "restart clients that watch or cache, or restore with --raise-revision";
        match self {
            Self::Unused => Some(format!(
                "raised the revision: on the other hosts of this cluster, use --bump-revision {amount} --mark-compacted instead of --raise-revision"
            )),
            _ if known > restored && known >= restored.saturating_add(amount) => Some(format!(
                "warning: the backups reach revision {known}, so the cluster will repeat revisions that clients have seen: {REMEDY}"
            )),
            Self::None => Some(format!(
                "warning: the cluster will repeat any revisions after {restored} that clients have seen: {REMEDY}"
            )),
            Self::By(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradictory_flags_are_refused() {
        for (raise_revision, bump_revision, mark_compacted) in
            [(false, 0, true), (false, 5, false), (true, 5, true)]
        {
            let flags = BumpFlags {
                raise_revision,
                bump_revision,
                mark_compacted,
            };
            assert!(matches!(flags.bump(), Err(Failure::Arguments(_))));
        }
    }

    #[test]
    fn a_restore_warns_unless_it_passes_the_known_revisions() {
        for (bump, known, warns) in [
            (Bump::None, 0, true),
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
