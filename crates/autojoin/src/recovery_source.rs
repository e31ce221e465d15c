//! Chooses between the newest member and the backups as the source of a recovery.

use anyhow::{anyhow, bail};
use sternpost_proto::internal::{ArchiveEnd, FindArchiveEndResponse, LogId};

/// The operator's choice of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preference {
    /// The source with the newer state.
    Newest,
    /// The member with the newest log.
    Member,
    /// The backups.
    Backups,
}

/// The newest member's report about its backup location.
#[derive(Clone, Debug)]
pub enum Backups {
    Listed(FindArchiveEndResponse),
    Unreadable(String),
    /// The member runs a version that can neither report backups nor raise its revision.
    Unsupported,
}

impl Backups {
    /// The highest revision in the backups; 0 if it is unknown.
    pub fn highest_revision(&self) -> i64 {
        match self {
            Self::Listed(found) => found.highest_revision,
            Self::Unreadable(_) | Self::Unsupported => 0,
        }
    }

    /// The state to restore; `None` to use the member, whose log ends at `last`.
    pub fn choose(
        &self,
        last: LogId,
        preference: Preference,
    ) -> anyhow::Result<Option<ArchiveEnd>> {
        let end = match self {
            _ if preference == Preference::Member => return Ok(None),
            Self::Listed(found) => found.end,
            Self::Unsupported => None,
            Self::Unreadable(error) => {
                bail!(
                    "the backups may be newer than the members, but can't be read: {error}; repair that, or add --from member"
                );
            }
        };
        match end {
            None if preference == Preference::Backups => {
                Err(anyhow!("the member knows no backups of this cluster"))
            }
            Some(_) if preference == Preference::Backups => Ok(end),
            _ => Ok(end.filter(|it| it.is_later_timeline || it.index > last.index)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newer_source_wins_unless_the_operator_chooses() {
        let listed = |end: Option<(u64, bool)>| {
            Backups::Listed(FindArchiveEndResponse {
                end: end.map(|(index, is_later_timeline)| ArchiveEnd {
                    index,
                    is_later_timeline,
                    ..ArchiveEnd::default()
                }),
                highest_revision: 0,
            })
        };
        let unreadable = || Backups::Unreadable("403".to_owned());
        for (backups, preference, restores) in [
            (listed(Some((11, false))), Preference::Newest, Some(true)),
            (listed(Some((10, false))), Preference::Newest, Some(false)),
            (listed(Some((3, true))), Preference::Newest, Some(true)),
            (listed(None), Preference::Newest, Some(false)),
            (Backups::Unsupported, Preference::Newest, Some(false)),
            (unreadable(), Preference::Newest, None),
            (unreadable(), Preference::Member, Some(false)),
            (listed(Some((11, false))), Preference::Member, Some(false)),
            (listed(Some((3, false))), Preference::Backups, Some(true)),
            (listed(None), Preference::Backups, None),
        ] {
            let chosen = backups.choose(LogId { term: 2, index: 10 }, preference);
            assert_eq!(
                chosen.ok().map(|it| it.is_some()),
                restores,
                "{backups:?}, {preference:?}"
            );
        }
    }
}
