//! Reads the previous values of many events, on several threads.
//!
//! Previous values are scattered over the history, and each may need a read from disk. One thread
//! can be slower than a busy cluster's writes.

use super::encode::Encodings;
use parking_lot::Mutex;
use sternpost_storage::{Event, ReadView, read_on_threads};

/// A call ends at this size even in the middle of a revision, unless its own limit is higher.
const REVISION_BYTES_MAX: usize = 4 << 20;

/// The limits of one call of [`read`].
#[derive(Clone, Copy, Debug)]
pub struct PreviousLimits {
    /// The size of the events with their previous values. A delete is small, but its previous value
    /// may be large. The limit is exceeded only to complete a revision, or a read that has begun.
    pub bytes: usize,
    /// The number of threads.
    pub threads: usize,
}

/// An event, and the state that its previous value is read from.
pub type Lookup<'a> = (&'a ReadView, &'a Event);

/// How far the threads have got.
#[derive(Default)]
struct Progress {
    /// The number of lookups that a thread has begun.
    taken: usize,
    /// The size of the events that are encoded so far.
    bytes: usize,
}

/// Encodes events, which are sorted by revision, with their previous values. If the limit is
/// reached, the result ends after an earlier revision than the last, or inside a large one.
pub fn read(lookups: &[Lookup<'_>], limits: PreviousLimits) -> Vec<Encodings> {
    let progress = Mutex::default();
    let read = || read_share(lookups, &progress, limits.bytes);
    let shares = read_on_threads(lookups.len(), limits.threads, read);
    let mut found: Vec<_> = shares.into_iter().flatten().collect();
    found.sort_unstable_by_key(|(index, _)| *index);
    found.into_iter().map(|(_, encodings)| encodings).collect()
}

/// Takes lookups, in order, until none is left or the limit is reached. Returns their indexes and
/// the encoded events.
fn read_share(
    lookups: &[Lookup<'_>],
    progress: &Mutex<Progress>,
    bytes_max: usize,
) -> Vec<(usize, Encodings)> {
    let revision = |index: usize| lookups[index].1.revision.main;
    let (mut found, mut last_bytes) = (Vec::new(), 0);
    loop {
        let mut progress = progress.lock();
        progress.bytes += last_bytes;
        let index = progress.taken;
        let Some((view, event)) = lookups.get(index) else {
            return found;
        };
        let is_next = index > 0 && revision(index) > revision(index - 1);
        if progress.bytes >= bytes_max && (is_next || progress.bytes >= REVISION_BYTES_MAX) {
            return found;
        }
        progress.taken += 1;
        drop(progress);
        let encodings = Encodings::read(view, event);
        last_bytes = encodings.bytes();
        found.push((index, encodings));
    }
}
