//! Compares the files of one timeline by their terms (docs/adr/0047).
//!
//! A server begins a new timeline when it finds a file with a state that it never had. But
//! `backup save` can't begin one, so a cluster that was rolled back may continue its old timeline.
//! Two clusters that etcd founded with equal flags share a timeline too.

use crate::{Backup, Full, Name, Repository, Timeline};
use anyhow::bail;
use sternpost_proto::internal::History;
use sternpost_storage::terms::{Relation, compare};

impl Timeline {
    /// The terms up to the last state of a file; empty if the file doesn't record them.
    pub async fn history_of(&self, repository: &Repository, name: Name) -> anyhow::Result<History> {
        let history = match self.increments.iter().find(|it| it.name == name) {
            Some(file) => repository.plaintext(file).await?.and_then(|it| it.history),
            None => {
                let full = self.fulls.iter().find(|it| it.backup.name == name);
                full.and_then(|it| it.description.history())
            }
        };
        Ok(history.unwrap_or_default())
    }

    /// Like [`Self::history_of`], for the file with the newest state. Fails if a full backup has
    /// writes that this state lacks.
    pub async fn newest_history(
        &self,
        repository: &Repository,
        last: Name,
    ) -> anyhow::Result<History> {
        let history = self.history_of(repository, last).await?;
        if let Some(other) = self.fulls.iter().rfind(|it| has_forked(it, last, &history)) {
            bail!(
                "the backups have several histories, because {} may have writes that {}/{last} lacks: append one of these names to the URL, or pass --at-point {}",
                other.backup,
                self.cluster,
                self.point(last.index)
            );
        }
        Ok(history)
    }

    /// Whether a server took a full backup whose terms contradict `history`.
    #[must_use]
    pub fn belongs_to_rival_of(&self, history: &History) -> bool {
        let automatic = self.fulls.iter().filter(|it| it.description.is_automatic());
        let mut all = automatic.filter_map(|it| it.description.history());
        all.any(|it| are_twins(history, &it) || compare(history, &it).have_parted)
    }

    /// The full backups with which a history ends, other than the newest full backup.
    pub fn rivals(&self) -> impl Iterator<Item = &Backup> {
        let earlier = self.fulls.iter().rev().skip(1).map(|it| &it.backup);
        earlier.filter(|it| self.ends_a_history(it))
    }

    /// Whether a full backup may have writes that all later full backups lack. Backups without the
    /// IDs of terms are assumed to continue each other.
    pub(crate) fn ends_a_history(&self, backup: &Backup) -> bool {
        let Some(at) = self.fulls.iter().position(|it| it.backup == *backup) else {
            return false;
        };
        let terms = |full: &Full| full.description.history().unwrap_or_default();
        let own = terms(&self.fulls[at]);
        let mut later = self.fulls[at + 1..].iter().map(terms);
        !later.any(|later| continues(&later, &own))
    }
}

fn continues(later: &History, earlier: &History) -> bool {
    let has_ids = |history: &History| history.applied.iter().any(|it| it.id != 0);
    match compare(later, earlier).relation {
        _ if are_twins(later, earlier) => false,
        Relation::Contains => true,
        Relation::IsContained | Relation::Forked => false,
        Relation::Unknown => !has_ids(later) || !has_ids(earlier),
    }
}

/// Whether two histories began with different takeovers from etcd.
fn are_twins(one: &History, other: &History) -> bool {
    one.takeover != 0 && ![0, one.takeover].contains(&other.takeover)
}

/// Without terms, only a state that was saved after a later one shows a rollback.
fn has_forked(full: &Full, last: Name, history: &History) -> bool {
    let name = full.backup.name;
    let terms = full.description.history().unwrap_or_default();
    let comparison = compare(history, &terms);
    match comparison.relation {
        _ if are_twins(history, &terms) => true,
        Relation::Contains => false,
        Relation::IsContained | Relation::Forked => true,
        Relation::Unknown if comparison.have_parted => true,
        Relation::Unknown => {
            last.is_full() && name.index < last.index && name.unix_millis > last.unix_millis
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Description;
    use sternpost_proto::internal::TermSpan;

    /// Term 2 up to entry 5, and then writes in a term 3 with this ID.
    fn history(id: u64, last: u64) -> History {
        let span = |term, id, first, last| TermSpan {
            term,
            id,
            first,
            last,
            revision: last as i64,
        };
        History {
            applied: vec![span(2, 2, 1, 5), span(3, id, 6, last)],
            ..History::default()
        }
    }

    /// The same terms and indexes in another cluster.
    fn twin(last: u64) -> History {
        let mut twin = history(30, last);
        twin.applied[0].id = 20;
        twin
    }

    fn full(name: Name, terms: Option<&History>) -> Full {
        Full {
            backup: Backup {
                cluster: String::new(),
                name,
                bytes: 0,
            },
            description: Description::default().with_history(terms),
        }
    }

    #[test]
    fn retention_keeps_the_last_backup_of_each_history() {
        let all = [
            (6, history(3, 6)),
            (7, twin(7)),
            (8, twin(8)),
            (9, history(4, 9)),
            (10, history(3, 10)),
            (11, history(3, 11)),
        ];
        let fulls = all.map(|(index, terms)| full(name(index, index as i64), Some(&terms)));
        let timeline = Timeline {
            fulls: fulls.into(),
            ..Timeline::default()
        };
        let retention = crate::Retention {
            count: 1,
            period: std::time::Duration::ZERO,
            includes_manual: true,
        };
        let expired = retention.expired(&timeline, 1);
        let expired: Vec<u64> = expired.iter().map(|it| it.name.index).collect();
        assert_eq!(expired, [6, 7, 10]);
    }

    #[test]
    fn clusters_from_etcd_differ_by_their_takeovers() {
        let taken_over = |takeover, last| {
            let mut terms = history(0, last);
            (terms.applied[0].id, terms.takeover) = (0, takeover);
            terms
        };
        for (takeover, is_twin) in [(0, false), (1, false), (2, true)] {
            let (earlier, later) = (taken_over(takeover, 8), taken_over(1, 10));
            assert_eq!(continues(&later, &earlier), !is_twin);
            let earlier = full(name(8, 1), Some(&earlier));
            assert_eq!(has_forked(&earlier, name(10, 2), &later), is_twin);
        }
    }

    fn name(index: u64, unix_millis: i64) -> Name {
        Name {
            index,
            unix_millis,
            ..Name::default()
        }
    }

    #[test]
    fn a_full_backup_has_forked_if_its_terms_or_its_time_say_so() {
        for (name_of_full, terms, expected) in [
            (name(8, 1), Some(history(3, 8)), false),
            (name(8, 1), Some(history(4, 8)), true),
            (name(20, 1), Some(history(4, 20)), true),
            (name(8, 1), Some(twin(8)), true),
            (name(8, 1), None, false),
            (name(8, 3), None, true),
        ] {
            let full = full(name_of_full, terms.as_ref());
            assert_eq!(
                has_forked(&full, name(10, 2), &history(3, 10)),
                expected,
                "{name_of_full}"
            );
        }
    }
}
