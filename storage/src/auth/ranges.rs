//! The keys that permissions cover. As in etcd, ranges that overlap or touch
//! count as one: `[a, c)` and `[c, e)` permit a request for `[a, e)`.

use crate::span::KeySpan;
use bytes::Bytes;

/// Sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyRanges(Vec<KeyRange>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyRange {
    from: Bytes,
    /// The exclusive end of the range.
    until: RangeEnd,
}

/// The end of a range. Every key is less than [`RangeEnd::Open`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RangeEnd {
    Key(Bytes),
    Open,
}

/// How far a set of ranges extends without a gap, starting at a given key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage<'a> {
    /// The key itself is not covered.
    Uncovered,
    /// All keys from the starting key up to, but not including, this key are covered.
    Until(&'a [u8]),
    /// All following keys are covered.
    Unbounded,
}

impl KeyRanges {
    /// Merges the spans. Ignores empty ones.
    pub(super) fn merge<'a>(spans: impl Iterator<Item = KeySpan<'a>>) -> Self {
        let ranges = spans.filter(|span| !span.is_empty()).map(KeyRange::new);
        Self::of(ranges.collect())
    }

    /// Merges several sets. The result shares their keys.
    pub(super) fn union<'a>(sets: impl Iterator<Item = &'a Self>) -> Self {
        Self::of(sets.flat_map(|set| &set.0).cloned().collect())
    }

    /// The memory of the ranges, without their keys.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.0[..])
    }

    fn of(mut all: Vec<KeyRange>) -> Self {
        all.sort_by(|a, b| a.from.cmp(&b.from));
        let mut merged: Vec<KeyRange> = Vec::with_capacity(all.len());
        for range in all {
            match merged.last_mut() {
                Some(last) if last.until.is_at_or_after(&range.from) => {
                    if last.until < range.until {
                        last.until = range.until;
                    }
                }
                _ => merged.push(range),
            }
        }
        merged.shrink_to_fit();
        Self(merged)
    }

    fn coverage(&self, key: &[u8]) -> Coverage<'_> {
        let after = self.0.partition_point(|range| &range.from[..] <= key);
        match after.checked_sub(1).map(|at| &self.0[at].until) {
            Some(RangeEnd::Open) => Coverage::Unbounded,
            Some(RangeEnd::Key(until)) if key < &until[..] => Coverage::Until(until),
            _ => Coverage::Uncovered,
        }
    }
}

impl KeyRange {
    fn new(span: KeySpan<'_>) -> Self {
        let (from, until) = match span {
            // The next possible key is `key` with a zero byte appended.
            KeySpan::One(key) => (key, RangeEnd::Key([key, &[0]].concat().into())),
            KeySpan::Range { from, until } => {
                let until = until.map(Bytes::copy_from_slice);
                (from, until.map_or(RangeEnd::Open, RangeEnd::Key))
            }
        };
        Self {
            from: Bytes::copy_from_slice(from),
            until,
        }
    }
}

impl RangeEnd {
    fn is_at_or_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(until) => &until[..] >= key,
            Self::Open => true,
        }
    }
}

/// Whether the given sets of ranges together cover every key of `span`. If the span is an empty
/// range, only its start key must be covered.
pub(super) fn cover<'a>(
    sets: impl Iterator<Item = &'a KeyRanges> + Clone,
    span: KeySpan<'_>,
) -> bool {
    let coverage = |key: &[u8]| sets.clone().map(|set| set.coverage(key)).max();
    let (mut at, until) = match span {
        KeySpan::One(key) => {
            return coverage(key).is_some_and(|coverage| coverage > Coverage::Uncovered);
        }
        KeySpan::Range { from, until } => (from, until),
    };
    // Each iteration moves past one range, so the loop runs only a few times.
    loop {
        match coverage(at) {
            None | Some(Coverage::Uncovered) => return false,
            Some(Coverage::Unbounded) => return true,
            Some(Coverage::Until(end)) if until.is_some_and(|until| until <= end) => return true,
            Some(Coverage::Until(end)) => at = end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(list: &[(&'static str, &'static str)]) -> KeyRanges {
        let spans = list.iter();
        KeyRanges::merge(spans.map(|(key, end)| KeySpan::new(key.as_bytes(), end.as_bytes())))
    }

    fn covers(sets: &[KeyRanges], key: &str, end: &str) -> bool {
        cover(sets.iter(), KeySpan::new(key.as_bytes(), end.as_bytes()))
    }

    #[test]
    fn ranges_that_overlap_or_touch_are_merged() {
        let one = ranges(&[("a", "e")]);
        assert_eq!(ranges(&[("a", "c"), ("c", "e")]), one);
        assert_eq!(ranges(&[("c", "e"), ("a", "d")]), one);
        assert_eq!(ranges(&[("a", "e"), ("b", "c"), ("a", "b")]), one);
        assert_eq!(ranges(&[("a", "e"), ("d", ""), ("a", "")]), one);
        assert_eq!(ranges(&[("a", "c"), ("d", "e")]).0.len(), 2);
        // `a\0` is the successor of `a`, so the two ranges touch.
        assert_eq!(ranges(&[("a", ""), ("a\0", "")]).0.len(), 1);
        assert_eq!(ranges(&[("a", ""), ("a\0\0", "")]).0.len(), 2);
        // An open-ended range absorbs all ranges that start after it.
        assert_eq!(
            ranges(&[("b", "\0"), ("x", "z"), ("a", "b")]),
            ranges(&[("a", "\0")])
        );
        assert_eq!(ranges(&[("b", "a"), ("b", "b")]), KeyRanges::default());
    }

    #[test]
    fn a_request_must_lie_within_a_permitted_range() {
        let sets = [ranges(&[("b", "d"), ("f", "")])];
        let inside = [("b", ""), ("b", "d"), ("c", "d"), ("c\0x", ""), ("f", "")];
        for (key, end) in inside.into_iter().chain([("f", "f\0")]) {
            assert!(covers(&sets, key, end), "{key:?}..{end:?}");
        }
        let outside = [("a", ""), ("a", "c"), ("b", "d\0"), ("d", ""), ("b", "g")];
        for (key, end) in outside.into_iter().chain([("f", "f\0\0"), ("b", "\0")]) {
            assert!(!covers(&sets, key, end), "{key:?}..{end:?}");
        }
        assert!(!covers(&[], "b", ""));
        assert!(!covers(&[], "b", "c"));
    }

    #[test]
    fn an_open_ended_request_needs_an_open_ended_permission() {
        let sets = [ranges(&[("a", "\u{7f}"), ("m", "\0")])];
        assert!(covers(&sets, "m", "\0"));
        assert!(covers(&sets, "a", "\0"));
        assert!(covers(&sets, "a", "\u{7f}\u{7f}"));
        assert!(!covers(&[ranges(&[("a", "\u{7f}")])], "a", "\0"));
        assert!(!covers(&sets, "\0", "\0"));
    }

    #[test]
    fn several_sets_can_cover_a_range_together() {
        let sets = [
            ranges(&[("a", "c"), ("e", "g")]),
            ranges(&[("c", "e"), ("k", "")]),
            ranges(&[("b", "f"), ("g", "h")]),
        ];
        assert!(covers(&sets, "a", "h"));
        assert!(covers(&sets[..2], "a", "g"));
        assert!(!covers(&sets, "a", "i"));
        assert!(!covers(&sets[..1], "a", "g"));
        assert!(covers(&sets, "k", ""));
    }

    #[test]
    fn an_empty_range_needs_permission_for_its_first_key() {
        let sets = [ranges(&[("b", "d")])];
        assert!(covers(&sets, "c", "a"));
        assert!(covers(&sets, "b", "b"));
        assert!(!covers(&sets, "d", "b"));
    }
}
