//! A semaphore whose number of permits follows the memory limit.

use parking_lot::Mutex;
use std::{ops::Deref, sync::Arc};
use tokio::sync::Semaphore;

/// Starts without permits.
pub struct Permits {
    semaphore: Arc<Semaphore>,
    /// The permits that are available or taken.
    total: Mutex<usize>,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            semaphore: Semaphore::new(0).into(),
            total: Mutex::new(0),
        }
    }
}

impl Permits {
    /// Changes the number of permits. Those that are taken can only be removed by a later call.
    pub fn resize(&self, wanted: usize) {
        let mut total = self.total.lock();
        self.semaphore.add_permits(wanted.saturating_sub(*total));
        *total = wanted.max(*total);
        *total -= self.semaphore.forget_permits(*total - wanted);
    }
}

impl Deref for Permits {
    type Target = Arc<Semaphore>;

    fn deref(&self) -> &Self::Target {
        &self.semaphore
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taken_permits_are_removed_after_their_return() {
        let permits = Permits::default();
        permits.resize(5);
        let taken = permits.try_acquire_many(4).unwrap();
        permits.resize(2);
        assert_eq!(permits.available_permits(), 0);
        drop(taken);
        for wanted in [2, 7] {
            permits.resize(wanted);
            assert_eq!(permits.available_permits(), wanted);
        }
    }
}
