//! Counts the samples of each call stack, in bounded memory.

use std::collections::BTreeMap;

/// Beyond this number of different stacks, a new one is cut to its innermost frame. Beyond twice
/// the number, it counts as lost.
const FULL_STACKS_MAX: usize = 16 << 10;

#[derive(Default)]
pub struct Stacks {
    /// Sampling periods by thread name and code addresses, innermost first.
    pub periods: BTreeMap<(String, Vec<u64>), u64>,
    /// Sampling periods for which no stack was kept.
    pub lost: u64,
}

impl Stacks {
    pub fn add(&mut self, thread: String, addresses: Vec<u64>, periods: u64) {
        let mut key = (thread, addresses);
        if self.periods.len() >= FULL_STACKS_MAX && !self.periods.contains_key(&key) {
            key.1.truncate(1);
        }
        key.1.shrink_to_fit();
        if self.periods.len() < 2 * FULL_STACKS_MAX || self.periods.contains_key(&key) {
            *self.periods.entry(key).or_default() += periods;
        } else {
            self.lost += periods;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_the_total_is_kept() {
        let mut stacks = Stacks::default();
        (0..40_000).for_each(|address| stacks.add(String::new(), vec![address, 1], 2));
        let frames: usize = stacks.periods.keys().map(|(_, stack)| stack.len()).sum();
        assert_eq!(frames, 3 * FULL_STACKS_MAX);
        assert_eq!(stacks.periods.values().sum::<u64>() + stacks.lost, 80_000);
    }
}
