//! While a snapshot is being sent, keeps the log entries that follow it. The receiver needs those
//! entries next.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};

/// The log entries that must be kept because they follow a snapshot that is being sent.
#[derive(Debug, Default)]
pub(crate) struct LogPins {
    held: Mutex<PinTable>,
}

#[derive(Debug, Default)]
struct PinTable {
    next_number: u64,
    /// For each pin, by number: the last entry that may be purged.
    upto: BTreeMap<u64, u64>,
}

impl LogPins {
    /// Keeps the entries after `index` until the returned pin is dropped.
    pub(crate) fn pin(self: &Arc<Self>, index: u64) -> LogPin {
        let mut held = self.held.lock();
        let number = held.next_number;
        held.next_number += 1;
        held.upto.insert(number, index);
        LogPin {
            pins: self.clone(),
            number,
        }
    }

    /// Returns the last entry that may be purged, or `None` if there are no pins. Calls
    /// `should_keep` with each pin's index, and releases the pin if `should_keep` returns false.
    pub(crate) fn lowest(&self, should_keep: impl Fn(u64) -> bool) -> Option<u64> {
        let mut held = self.held.lock();
        held.upto.retain(|_, index| should_keep(*index));
        held.upto.values().copied().min()
    }
}

/// A guard that keeps log entries from being purged. See [`LogPins::pin`].
#[derive(Debug)]
pub(crate) struct LogPin {
    pins: Arc<LogPins>,
    number: u64,
}

impl LogPin {
    /// Whether the log may have been purged, so that the receiver would need another snapshot at once.
    pub(crate) fn is_released(&self) -> bool {
        !self.pins.held.lock().upto.contains_key(&self.number)
    }
}

impl Drop for LogPin {
    fn drop(&mut self) {
        self.pins.held.lock().upto.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_live_pin_limits_the_purge() {
        let pins = Arc::new(LogPins::default());
        let lowest = || pins.lowest(|_| true);
        assert_eq!(lowest(), None);
        let seven = pins.pin(7);
        let nine = pins.pin(9);
        let other_seven = pins.pin(7);
        assert_eq!(lowest(), Some(7));
        drop(seven);
        assert_eq!(lowest(), Some(7));
        drop(other_seven);
        assert_eq!(lowest(), Some(9));
        drop(nine);
        assert_eq!(lowest(), None);
    }

    #[test]
    fn a_released_pin_holds_nothing() {
        let pins = Arc::new(LogPins::default());
        let (seven, nine) = (pins.pin(7), pins.pin(9));
        assert_eq!(pins.lowest(|index| index > 7), Some(9));
        assert!(seven.is_released() && !nine.is_released());
        assert_eq!(pins.lowest(|_| true), Some(9));
    }
}
