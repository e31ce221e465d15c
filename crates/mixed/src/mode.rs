//! When mixed mode begins, and when it may end.

use crate::link::probe::{Kind, Stage, Status};
use std::time::Duration;

/// Another member.
pub(crate) struct Other {
    pub(crate) is_voter: bool,
    pub(crate) status: Status,
}

/// Decides whether a member that has taken over etcd's data needs mixed mode. `None` means that it
/// can't tell yet. `is_voter` and `keeps` (`--sternpost-keep-mixed`) describe the member itself.
///
/// Mixed mode locks etcd out at once. Without it, etcd can be started again until a client writes,
/// so it is not used if all members were stopped and switched together.
pub(crate) fn needs_mixed(others: &[Other], is_voter: bool, keeps: bool) -> Option<bool> {
    let active = || others.iter().filter(|other| other.status.is_active);
    let any = |kinds: &[Kind]| active().any(|other| kinds.contains(&other.status.kind));
    if any(&[Kind::Sternpost(Stage::Native)]) {
        return Some(false);
    }
    if others.iter().any(|other| !other.status.is_probed) {
        return None;
    }
    if any(&[Kind::Sternpost(Stage::Mixed), Kind::Sternpost(Stage::Kept)]) {
        return Some(true);
    }
    let is_refused = active().any(|other| matches!(other.status.kind, Kind::Refused(_)));
    if keeps || any(&[Kind::Etcd]) {
        return (!is_refused).then_some(true);
    }
    let count = |others: &mut dyn Iterator<Item = &Other>| {
        others.filter(|other| other.is_voter).count() + usize::from(is_voter)
    };
    let mut switched = active().filter(|other| matches!(other.status.kind, Kind::Sternpost(_)));
    (2 * count(&mut switched) > count(&mut others.iter())).then_some(false)
}

/// How long all other members have answered as Sternpost; `None` if one doesn't, or keeps mixed
/// mode. A silent member never counts: it may be an etcd that comes back.
pub(crate) fn settled_for(others: &[Other]) -> Option<Duration> {
    let mut shortest = Duration::MAX;
    for Other { status, .. } in others {
        let runs_sternpost = matches!(status.kind, Kind::Sternpost(Stage::Mixed | Stage::Native));
        shortest = shortest.min(status.since.filter(|_| runs_sternpost)?.elapsed());
    }
    Some(shortest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One voter for each letter: etcd, refused, undecided, mixed, kept, native, down after it was
    /// mixed (`-`), or not probed (`?`).
    fn others(letters: &str) -> Vec<Other> {
        let other = |letter| {
            let mut status = Status::default();
            let kind = match letter {
                'e' => Kind::Etcd,
                'r' => Kind::Refused(String::new()),
                'u' => Kind::Sternpost(Stage::Undecided),
                'k' => Kind::Sternpost(Stage::Kept),
                'n' => Kind::Sternpost(Stage::Native),
                _ => Kind::Sternpost(Stage::Mixed),
            };
            if letter != '?' {
                status.record(Some(kind));
            }
            if letter == '-' {
                status.record(None);
            }
            Other {
                is_voter: true,
                status,
            }
        };
        letters.chars().map(other).collect()
    }

    #[test]
    fn mixed_mode_begins_only_with_a_running_etcd_or_mixed_member() {
        let decided = |letters| needs_mixed(&others(letters), true, false);
        for letters in ["ee", "e-", "ue", "m-", "uk", "mr"] {
            assert_eq!(decided(letters), Some(true), "{letters}");
        }
        for letters in ["", "uu", "u-", "ur", "ne", "n?"] {
            assert_eq!(decided(letters), Some(false), "{letters}");
        }
        for letters in ["--", "u?", "rr", "er", "u---", "-"] {
            assert_eq!(decided(letters), None, "{letters}");
        }
        assert_eq!(needs_mixed(&[], true, true), Some(true));
    }

    #[test]
    fn mixed_mode_ends_only_after_every_member_has_answered_as_sternpost() {
        assert!(settled_for(&others("mm")).is_some_and(|it| it < Duration::from_secs(600)));
        assert_eq!(settled_for(&[]), Some(Duration::MAX));
        for letters in ["me", "m-", "m?", "mk", "mu", "mr"] {
            assert_eq!(settled_for(&others(letters)), None, "{letters}");
        }
    }
}
