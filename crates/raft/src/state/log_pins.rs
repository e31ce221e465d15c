//! Keeps the log entries that follow a snapshot while it is being sent, because the receiver needs
//! them next.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The log entries that must be kept because they follow a snapshot that is being sent.
#[derive(Debug, Default)]
pub(crate) struct LogPins {
    held: Mutex<PinTable>,
}

#[derive(Debug, Default)]
struct PinTable {
    ever: u64,
    /// For each pin, by number: the last entry that may be purged, and a flag that is set if the
    /// log is purged beyond that entry.
    upto: BTreeMap<u64, (u64, LogPurgedFlag)>,
}

/// Tells the sender of a snapshot that the log after the snapshot has been purged.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogPurgedFlag(Arc<AtomicBool>);

impl LogPurgedFlag {
    /// Whether the log was purged, so that the receiver would immediately need another snapshot.
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl LogPins {
    /// Keeps the entries after `index` until the returned pin is dropped.
    pub(crate) fn hold(self: &Arc<Self>, index: u64) -> LogPin {
        let mut held = self.held.lock();
        let number = held.ever;
        held.ever += 1;
        let outrun = LogPurgedFlag::default();
        held.upto.insert(number, (index, outrun.clone()));
        LogPin {
            holds: self.clone(),
            number,
            outrun,
        }
    }

    /// The last entry that may be purged, or `None` if there are no pins. Calls `worth` with each
    /// pin's index, and releases the pin if `worth` returns false.
    pub(crate) fn lowest(&self, worth: impl Fn(u64) -> bool) -> Option<u64> {
        let mut held = self.held.lock();
        held.upto.retain(|_, (index, outrun)| {
            let is_kept = worth(*index);
            outrun.0.store(!is_kept, Ordering::Release);
            is_kept
        });
        held.upto.values().map(|(index, _)| *index).min()
    }
}

/// A guard that keeps log entries from being purged. See [`LogPins::hold`].
#[derive(Debug)]
pub(crate) struct LogPin {
    holds: Arc<LogPins>,
    number: u64,
    outrun: LogPurgedFlag,
}

impl LogPin {
    /// The flag that is set if the pin is released early.
    pub(crate) fn outrun(&self) -> LogPurgedFlag {
        self.outrun.clone()
    }
}

impl Drop for LogPin {
    fn drop(&mut self) {
        self.holds.held.lock().upto.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_live_pin_limits_the_purge() {
        let holds = Arc::new(LogPins::default());
        let lowest = || holds.lowest(|_| true);
        assert_eq!(lowest(), None);
        let seven = holds.hold(7);
        let nine = holds.hold(9);
        let other_seven = holds.hold(7);
        assert_eq!(lowest(), Some(7));
        drop(seven);
        assert_eq!(lowest(), Some(7));
        drop(other_seven);
        assert_eq!(lowest(), Some(9));
        drop(nine);
        assert_eq!(lowest(), None);
    }

    #[test]
    fn a_pin_that_is_released_early_sets_its_flag() {
        let holds = Arc::new(LogPins::default());
        let (seven, nine) = (holds.hold(7), holds.hold(9));
        assert_eq!(holds.lowest(|index| index > 7), Some(9));
        assert!(seven.outrun().is_set() && !nine.outrun().is_set());
        // The pin stays released, because the entries are gone.
        assert_eq!(holds.lowest(|_| true), Some(9));
        assert!(seven.outrun().is_set());
    }
}
