//! Lists the calls of this process that wait for their response, for `sternpost top`.
//!
//! A call may have begun long before the observation, so each call that waits is listed. Threads have
//! separate lists, and so don't contend for a lock.

use super::call::Call;
use parking_lot::Mutex;
use slab::Slab;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use sternpost_proto::sternpostpb::TrafficRow;

/// Aligned, so that no two lists share a cache line.
#[repr(align(128))]
struct CallList(Mutex<Slab<Arc<Call>>>);

static LISTS: [CallList; 64] = [const { CallList(Mutex::new(Slab::new())) }; 64];
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static OWN_LIST: &'static CallList = &LISTS[THREADS.fetch_add(1, Relaxed) % LISTS.len()];
}

/// Lists a call until it is dropped.
pub(super) struct WaitingCall(&'static CallList, usize);

impl WaitingCall {
    pub(super) fn new(call: &Arc<Call>) -> Self {
        let list = OWN_LIST.with(|list| *list);
        Self(list, list.0.lock().insert(call.clone()))
    }
}

impl Drop for WaitingCall {
    fn drop(&mut self) {
        // The call is dropped after the lock is released.
        let _call = self.0.0.lock().remove(self.1);
    }
}

/// A row for each waiting call.
pub fn waiting_calls() -> impl Iterator<Item = TrafficRow> {
    let copy = |list: &CallList| Vec::from_iter(list.0.lock().iter().map(|(_, it)| it.clone()));
    LISTS
        .iter()
        .flat_map(copy)
        .filter_map(|it| it.waiting_row())
}
