//! Refuses a log for which etcd and openraft may count different voters.
//!
//! etcd uses a membership change once it is applied, and openraft once it is in the log. Each rule
//! is safe only for logs that were written under that rule. For example, in an etcd cluster ABCD,
//! A's log can end with "remove D" and D's with "remove A", both uncommitted. Under openraft's
//! rule, AB and CD would each elect a leader.
//!
//! The rules agree if every change of voters in the log is committed. An uncommitted change can't
//! simply be dropped, because it may have been committed without this member's knowledge.

use super::members::Members;
use anyhow::bail;
use sternpost_proto::etcdlog::Entry;

/// Checks the entries that etcd has not applied. `members` is the list before those entries, and
/// `committed` is the last index that is known to be committed.
pub fn check_settled<'a>(
    mut members: Members,
    unapplied: impl IntoIterator<Item = &'a Entry>,
    committed: u64,
    learners_max: u64,
) -> anyhow::Result<()> {
    for entry in unapplied {
        // Whether etcd would promote an updated learner is unknown even if the update is committed.
        let (before, updated) = (members.voters(), members.updated_learner(entry));
        members.apply(entry, learners_max)?;
        let changed = before
            .symmetric_difference(&members.voters())
            .next()
            .copied();
        if let Some(id) = changed.filter(|_| entry.index > committed).or(updated) {
            bail!(
                "etcd was stopped during a membership change (member {id:x}, entry {}), so the members may disagree on who \
                 votes: run etcd on all members until `etcdctl endpoint health` succeeds for this one, then switch again; if \
                 Sternpost already serves clients, remove this member and add it again with an empty data directory",
                entry.index
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::takeover::members::tests::change;
    use sternpost_proto::etcdlog::ConfChangeType::{
        ConfChangeAddLearnerNode as Learner, ConfChangeAddNode as Add,
        ConfChangeRemoveNode as Remove, ConfChangeUpdateNode as Update,
    };

    const LEARNER: &str = r#"{"isLearner":true}"#;

    /// Checks a log that adds the voters 1 and 2 and the learner 3, and continues with `tail`. The
    /// first `committed` entries of the tail are committed.
    fn is_accepted(tail: &[&Entry], committed: u64) -> bool {
        let mut log = vec![
            change(Add, 1, "{}"),
            change(Add, 2, "{}"),
            change(Learner, 3, LEARNER),
        ];
        log.extend(tail.iter().copied().cloned());
        for (entry, index) in log.iter_mut().zip(1..) {
            entry.index = index;
        }
        check_settled(Members::default(), &log, 3 + committed, 2).is_ok()
    }

    #[test]
    fn a_change_of_voters_must_be_committed() {
        let promote = change(Add, 3, r#"{"isPromote":true}"#);
        for entry in [change(Add, 4, "{}"), change(Remove, 2, ""), promote] {
            assert!(!is_accepted(&[&entry], 0), "{entry:?}");
            assert!(is_accepted(&[&entry], 1), "{entry:?}");
        }
    }

    #[test]
    fn a_change_that_is_undone_still_counts() {
        let tail = [&change(Add, 4, "{}"), &change(Remove, 4, "")];
        let accepted = [0, 1, 2].map(|committed| is_accepted(&tail, committed));
        assert_eq!(accepted, [false, false, true]);
    }

    #[test]
    fn changes_that_keep_the_voters_may_be_uncommitted() {
        for entry in [
            change(Learner, 4, LEARNER),
            change(Remove, 3, ""),
            change(Update, 1, "{}"),
            change(Add, 1, "{}"),
            change(Remove, 9, ""),
        ] {
            assert!(is_accepted(&[&entry], 0), "{entry:?}");
        }
    }

    #[test]
    fn an_update_of_a_learner_must_be_applied() {
        assert!(!is_accepted(&[&change(Update, 3, "{}")], 1));
    }
}
