//! Compares the files of one timeline by their terms (docs/adr/0047).
//!
//! A server begins a new timeline when it finds a file with a state that it never had. But
//! `backup save` can't tell, so a cluster that was rolled back may continue its old timeline.

use crate::{Full, Name, Repository, Timeline};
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
}

/// Without terms, only a state that was saved after a later one shows a rollback.
fn has_forked(full: &Full, last: Name, history: &History) -> bool {
    let name = full.backup.name;
    match compare(history, &full.description.history().unwrap_or_default()).relation {
        Relation::Contains => false,
        Relation::IsContained | Relation::Forked => true,
        Relation::Unknown => {
            last.is_full() && name.index < last.index && name.unix_millis > last.unix_millis
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Backup, Description};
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
            (name(8, 1), None, false),
            (name(8, 3), None, true),
        ] {
            let full = Full {
                backup: Backup {
                    cluster: String::new(),
                    name: name_of_full,
                    bytes: 0,
                },
                description: Description::default().with_history(terms.as_ref()),
            };
            assert_eq!(
                has_forked(&full, name(10, 2), &history(3, 10)),
                expected,
                "{name_of_full}"
            );
        }
    }
}
