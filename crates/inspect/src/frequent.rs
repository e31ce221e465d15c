//! Finds the heaviest prefixes in bounded memory, with the Misra-Gries algorithm.

use crate::prefix;
use std::collections::HashMap;

/// The table's capacity. It retains every prefix with more than about 0.3 % of the total weight.
const PREFIXES_MAX: usize = 4096;

/// Counts and weights by prefix.
#[derive(Default)]
pub struct FrequentPrefixes {
    /// For each prefix, the number of keys and their total weight. Both numbers are underestimates
    /// if `is_truncated` is set.
    pub totals: HashMap<Box<[u8]>, (u64, u64)>,
    pub is_truncated: bool,
}

impl FrequentPrefixes {
    /// Counts a key towards all its prefixes. A prefix is at least as heavy as each of its
    /// children, so a prefix is never dropped before its children.
    pub fn add(&mut self, key: &[u8], weight: u64) {
        self.add_to(prefix::of(key), weight);
    }

    /// Counts a key towards exactly these prefixes.
    pub fn add_to<'a>(&mut self, prefixes: impl IntoIterator<Item = &'a [u8]>, weight: u64) {
        for prefix in prefixes {
            match self.totals.get_mut(prefix) {
                Some(total) => *total = (total.0 + 1, total.1 + weight),
                None => drop(self.totals.insert(prefix.into(), (1, weight))),
            }
        }
        if self.totals.len() > PREFIXES_MAX {
            let mut weights: Vec<u64> = self.totals.values().map(|total| total.1).collect();
            let median = *weights.select_nth_unstable(PREFIXES_MAX / 2).1;
            self.totals.retain(|_, (_, weight)| {
                *weight = weight.saturating_sub(median);
                *weight > 0
            });
            self.is_truncated = true;
        }
    }

    pub fn count(&self, prefix: &[u8]) -> u64 {
        self.totals.get(prefix).map_or(0, |total| total.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_and_sparse_prefix_survives_many_others() {
        let mut prefixes = FrequentPrefixes::default();
        for number in 0..50_000 {
            prefixes.add(format!("many/{number}/key").as_bytes(), 10);
            if number > 25_000 && number % 100 == 0 {
                prefixes.add(b"late/key", 10);
            }
            assert!(prefixes.totals.len() <= PREFIXES_MAX);
        }
        assert!(prefixes.is_truncated && prefixes.count(b"late/") > 200);
        assert_eq!(prefixes.count(b"many/"), 50_000);
    }
}
