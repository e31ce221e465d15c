//! Tracks how long a write has been waiting for a disk, and why.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// A longer write is a hang, however often it happens.
const USUAL_MAX: Duration = Duration::from_millis(1500);

/// Tracks the writes in progress of one kind (log or apply), as reported by their writers.
#[derive(Debug, Default)]
pub(crate) struct WriteTracker(Mutex<Writes>);

#[derive(Debug, Default)]
struct Writes {
    oldest: Option<Wait>,
    usual: Duration,
}

/// The oldest write in progress.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    pub(crate) since: Instant,
    /// The duration of the slowest recent write. Each later write lowers it by a quarter.
    pub(crate) usual: Duration,
    /// The file system error, if the disk is full.
    pub(crate) full: Option<String>,
}

impl Wait {
    fn new(usual: Duration) -> Self {
        Self {
            since: Instant::now(),
            usual,
            full: None,
        }
    }
}

impl WriteTracker {
    /// Records that a write is pending.
    pub(crate) fn begin(&self) {
        let Writes { oldest, usual } = &mut *self.0.lock();
        oldest.get_or_insert_with(|| Wait::new(*usual));
    }

    /// Records that the write has finished. If `more` is true, another write is pending, and its
    /// wait starts now.
    pub(crate) fn done(&self, more: bool) {
        let Writes { oldest, usual } = &mut *self.0.lock();
        if let Some(Wait {
            since, full: None, ..
        }) = oldest
            && let took = since.elapsed()
            && took <= USUAL_MAX
        {
            *usual = took.max(*usual * 3 / 4);
        }
        *oldest = more.then(|| Wait::new(*usual));
    }

    /// Records that the write waits for disk space.
    pub(crate) fn no_space(&self, text: String) {
        if let Some(wait) = &mut self.0.lock().oldest {
            wait.full = Some(text);
        }
    }

    /// The oldest write in progress, if there is one.
    pub(crate) fn waits(&self) -> Option<Wait> {
        self.0.lock().oldest.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_time_restarts_after_each_write() {
        let writing = WriteTracker::default();
        writing.no_space("nothing waits".into());
        assert!(writing.waits().is_none());
        writing.begin();
        let first = writing.waits().unwrap().since;
        writing.begin();
        writing.no_space("full".into());
        let wait = writing.waits().unwrap();
        assert_eq!((wait.since, wait.full.as_deref()), (first, Some("full")));
        writing.done(true);
        let wait = writing.waits().unwrap();
        assert!(wait.since >= first && wait.full.is_none());
        writing.done(false);
        assert!(writing.waits().is_none());
    }
}
