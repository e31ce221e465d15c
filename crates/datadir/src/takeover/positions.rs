//! Records where each entry of etcd's log is stored. Superseded entries are left out.

use sternpost_storage::LogMark;

/// The position of an entry in the log's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryLocation {
    /// The term of the entry.
    pub term: u64,
    /// The number of the file.
    pub file: usize,
    /// The offset of the frame in that file.
    pub offset: u64,
    /// The length of the entry's data.
    pub bytes: usize,
}

/// The positions of consecutive entries.
#[derive(Debug)]
pub struct EntryLocations {
    /// The entry directly before the first one, if it is known.
    before: Option<LogMark>,
    /// The index of the first entry, even if that entry doesn't exist yet.
    first: u64,
    all: Vec<EntryLocation>,
}

impl EntryLocations {
    /// An empty list whose first entry will have the index `first`.
    pub fn beginning(first: u64) -> Self {
        Self {
            before: (first <= 1).then(LogMark::default),
            first: first.max(1),
            all: Vec::new(),
        }
    }

    /// The index of the last entry.
    pub fn last(&self) -> u64 {
        self.first + self.all.len() as u64 - 1
    }

    /// The entries at or after `index`, each with its index.
    pub fn from(&self, index: u64) -> impl Iterator<Item = (u64, &EntryLocation)> {
        let skipped = usize::try_from(index.saturating_sub(self.first)).unwrap_or(usize::MAX);
        (self.first..).zip(&self.all).skip(skipped)
    }

    /// The position of the entry with this index, if it is in the list.
    pub fn at(&self, index: u64) -> Option<&EntryLocation> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.all.get(at)
    }

    /// The index of the first entry. If there is none, the index that the next entry will have.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// The term of an entry.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        if let Some(before) = self.before
            && before.index == index
        {
            return Some(before.term);
        }
        self.at(index).map(|position| position.term)
    }

    /// Removes all entries. The next entry to be added will follow the entry `before`.
    pub fn begin(&mut self, before: LogMark) {
        self.all.clear();
        self.first = before.index + 1;
        self.before = Some(before);
    }

    /// Adds an entry, replacing all existing entries with the same or a higher index. Returns false
    /// if there would be a gap before the new entry.
    pub fn push(&mut self, index: u64, position: EntryLocation) -> bool {
        if self.before.is_none() && self.all.is_empty() {
            // A file may begin with entries that overwrite entries of the previous file.
            self.first = index;
        }
        let Some(at) = index.checked_sub(self.first) else {
            return false;
        };
        let at = usize::try_from(at).unwrap_or(usize::MAX);
        if at > self.all.len() {
            return false;
        }
        self.all.truncate(at);
        self.all.push(position);
        true
    }

    /// Records a snapshot that ends with the entry `state`. If the log doesn't contain that entry,
    /// the snapshot came from another member. In that case, this method keeps only the later
    /// entries and returns true.
    pub fn adopt_snapshot(&mut self, state: LogMark) -> bool {
        if state.index < self.first {
            if state.index + 1 == self.first {
                self.before = self.before.or(Some(state));
            }
            return false;
        }
        if self.term_at(state.index) == Some(state.term) {
            return false;
        }
        let followers = self.from(state.index + 1);
        let followers: Vec<EntryLocation> = followers.map(|(_, position)| *position).collect();
        self.begin(state);
        // Entries of an older term belong to a log that was overwritten.
        if followers
            .first()
            .is_some_and(|next| next.term >= state.term)
        {
            self.all = followers;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64) -> EntryLocation {
        EntryLocation {
            term,
            file: 0,
            offset: 0,
            bytes: 0,
        }
    }

    fn mark(term: u64, index: u64) -> LogMark {
        LogMark { term, index }
    }

    fn terms(positions: &EntryLocations) -> Vec<(u64, u64)> {
        let all = positions.from(0);
        all.map(|(index, position)| (index, position.term))
            .collect()
    }

    #[test]
    fn new_leader_overwrites_conflicting_entries() {
        let mut log = EntryLocations::beginning(9);
        for index in 7..10 {
            assert!(log.push(index, at(1)));
        }
        assert!(log.push(8, at(2)));
        assert_eq!(terms(&log), [(7, 1), (8, 2)]);
        assert!(!log.push(10, at(2)) && !log.push(6, at(2)));
        assert_eq!(
            (log.last(), log.term_at(7), log.term_at(9)),
            (8, Some(1), None)
        );
        log.begin(mark(2, 8));
        assert_eq!((log.last(), log.term_at(8)), (8, Some(2)));
        assert!(log.push(9, at(2)));
        assert_eq!(terms(&log), [(9, 2)]);
    }

    #[test]
    fn received_snapshot_replaces_conflicting_entries() {
        let log = |terms: &[u64]| {
            let mut log = EntryLocations::beginning(1);
            for (index, term) in (1..).zip(terms) {
                assert!(log.push(index, at(*term)));
            }
            log
        };
        let mut stale = log(&[1, 1, 1, 1, 1]);
        assert!(stale.adopt_snapshot(mark(3, 3)));
        assert_eq!((terms(&stale), stale.term_at(3)), (vec![], Some(3)));
        let mut followed = log(&[1, 1, 1, 3, 4]);
        assert!(followed.adopt_snapshot(mark(3, 3)));
        assert_eq!(terms(&followed), [(4, 3), (5, 4)]);
        assert!(followed.adopt_snapshot(mark(4, 9)));
        assert_eq!(followed.last(), 9);
    }

    #[test]
    fn local_snapshot_keeps_all_entries() {
        let mut log = EntryLocations::beginning(5);
        assert!(!log.adopt_snapshot(mark(1, 2)));
        assert_eq!((log.last(), log.term_at(4)), (4, None));
        assert!(log.push(5, at(1)));
        assert!(!log.adopt_snapshot(mark(1, 4)) && !log.adopt_snapshot(mark(1, 5)));
        assert_eq!((terms(&log), log.term_at(4)), (vec![(5, 1)], Some(1)));
    }
}
