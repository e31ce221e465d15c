//! The guard's questions about two histories. [`terms::compare`] answers them.

use crate::types::LogId;
use sternpost_proto::internal::History;
use sternpost_storage::terms::{self, Relation};

/// Whether neither history is a prefix of the other.
pub(crate) fn conflict(one: &History, other: &History) -> bool {
    terms::compare(one, other).have_parted
}

/// Whether two entries can be in one log. IDs are ordered by their terms first, and terms never fall
/// within a log.
pub(super) fn fit_one_log(one: LogId, other: LogId) -> bool {
    one.cmp(&other) == one.index.cmp(&other.index)
}

/// Whether `own` has left `other`, and may have applied writes since.
pub(crate) fn has_writes_missing_from(own: &History, other: &History) -> bool {
    let found = terms::compare(other, own);
    found.have_parted && found.relation != Relation::Contains
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn terms_rise_with_indexes() {
        let fits = |(term, index)| fit_one_log(log_id(term, index), log_id(2, 5));
        assert_eq!(
            [(1, 4), (2, 4), (2, 5), (2, 6), (3, 6)].map(fits),
            [true; 5]
        );
        assert_eq!([(1, 5), (1, 6), (3, 4), (3, 5)].map(fits), [false; 4]);
    }
}
