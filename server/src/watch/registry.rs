//! The watchers of one hub (the task that serves an RPC thread's watch streams), and the index that
//! matches events to them. This module uses no clocks or channels.
//!
//! Synced watchers with the same key or range form a group, so an event is matched once per distinct
//! range instead of once per watcher. A watcher is in one of four states:
//!
//! - Synced: all events matched so far are in its queue. New events reach it through its group.
//! - Catching up: it needs events from the history, and takes turns with other watchers. If its next
//!   revision is large and its events there are *located*, it waits in a separate line.
//! - Stalled: its stream's queue is full. It is skipped until the queue has space.
//! - Postponed: its next response is large, and waits for memory. It is skipped meanwhile.
//!
//! Invariant: for a watcher that is not synced, `next_revision` is the first revision that is not
//! in its queue yet. For a synced watcher, `next_revision` is only a lower bound: events of older
//! revisions must not be sent.
//!
//! The pool takes a watch's memory back when the watch ends, so that memory must then be free. Slabs
//! never shrink, and therefore hold boxes. The other tables shrink when they are mostly empty.

use super::{
    intervals::{End, Intervals, is_sparse},
    large::{Demand, Subs},
    permission::Permission,
};
use bytes::Bytes;
use slab::Slab;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::{
        Bound::{Excluded, Unbounded},
        Range, RangeInclusive,
    },
    sync::Arc,
};
use sternpost_storage::Event;

/// The key of a watcher in this registry.
pub type WatcherKey = u32;
/// The key of a group in its index.
pub type GroupKey = u32;

/// The keys that a watcher watches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Selector {
    /// One key.
    Key(Bytes),
    /// A half-open range: from the start key up to, but not including, the end.
    Range(Bytes, End),
}

impl Selector {
    /// Parses etcd's `key` and `range_end`. An empty key means the smallest key, and a range end of
    /// `\0` means an unbounded range. Returns `None` for an empty range. The bytes are copied, so
    /// that a watch doesn't keep the buffer of its request in memory.
    pub fn parse(key: &[u8], range_end: &[u8]) -> Option<Self> {
        let key = Bytes::copy_from_slice(if key.is_empty() { &[0] } else { key });
        match range_end {
            [] => Some(Self::Key(key)),
            [0] => Some(Self::Range(key, End::Open)),
            end if key.as_ref() < end => {
                Some(Self::Range(key, End::Before(Bytes::copy_from_slice(end))))
            }
            _ => None,
        }
    }

    /// The key and the range end, as in a request.
    pub fn span(&self) -> (&[u8], &[u8]) {
        match self {
            Self::Key(key) => (key, &[]),
            Self::Range(key, End::Open) => (key, &[0]),
            Self::Range(key, End::Before(end)) => (key, end),
        }
    }

    /// Whether the key is selected.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(only) => only == key,
            Self::Range(first, end) => &first[..] <= key && end.is_after(key),
        }
    }

    /// Whether any of these keys is selected.
    pub fn overlaps(&self, keys: &RangeInclusive<Bytes>) -> bool {
        let least = self.span().0.max(&keys.start()[..]);
        least <= &keys.end()[..] && self.contains(least)
    }

    /// The positions of the selected items in a list of indexes that is sorted by `key`.
    pub fn positions<'k>(&self, sorted: &[u32], key: impl Fn(u32) -> &'k [u8]) -> Range<usize> {
        let start = sorted.partition_point(|item| key(*item) < self.span().0);
        start..start + sorted[start..].partition_point(|item| self.contains(key(*item)))
    }

    /// The size of the key and the range end.
    pub fn bytes(&self) -> usize {
        let (key, range_end) = self.span();
        key.len() + range_end.len()
    }
}

/// The requested form of the events. Within a group, watchers with the same form share the encoded
/// bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Form {
    /// Whether to include the previous key-value pair.
    pub prev_kv: bool,
    /// Whether to omit puts.
    pub skip_puts: bool,
    /// Whether to omit deletes.
    pub skip_deletes: bool,
    /// Whether to split large responses.
    pub fragment: bool,
}

impl Form {
    /// Whether the filters let an event pass.
    pub fn includes(self, event: &Event) -> bool {
        if event.is_delete() {
            !self.skip_deletes
        } else {
            !self.skip_puts
        }
    }
}

/// A watch.
#[derive(Clone, Debug)]
pub struct Watch {
    /// The stream of the watch.
    pub session: u32,
    /// The watch ID, unique in that stream.
    pub id: i64,
    /// The watched keys.
    pub selector: Selector,
    /// The permission to watch them.
    pub permission: Permission,
    /// The requested form of the events.
    pub form: Form,
    /// The requested start revision; 0 for the next revision.
    pub start_revision: i64,
    /// The first revision that has to be delivered.
    pub next_revision: i64,
    /// Whether to send progress notifications periodically.
    pub progress_notify: bool,
}

/// A watch in the registry.
pub struct Watcher {
    /// The watch, with its current `next_revision`.
    pub watch: Watch,
    /// True if no event was sent since the last tick of the timer for progress notifications.
    pub quiet: bool,
    state: WatcherState,
    /// Orders the watchers that are catching up by how long they have waited for a turn.
    ticket: u64,
    /// Where its events are in `next_revision`, if that is large and has been searched.
    location: Option<Subs>,
}

/// The parts of a watch that are needed to send events to it. A group keeps a copy for each of its
/// watchers, so that an event for many watchers reads little memory.
#[derive(Clone, Copy)]
pub struct Recipient {
    /// The watcher.
    pub key: WatcherKey,
    /// See [`Watch::session`].
    pub session: u32,
    /// See [`Watch::id`].
    pub id: i64,
    /// See [`Watch::next_revision`].
    pub next_revision: i64,
    /// See [`Watch::form`].
    pub form: Form,
    /// See [`Watch::progress_notify`].
    pub progress_notify: bool,
}

enum WatcherState {
    Synced(GroupSlot),
    CatchingUp,
    Stalled,
    /// With its key in `Registry::postponed`.
    Postponed(u64),
}

#[derive(Clone, Copy)]
struct GroupSlot {
    group: GroupKey,
    position: u32,
}

/// A group with matching events, and the indexes of these events in ascending order.
pub type Hits = (GroupKey, Vec<u32>);

/// The revision and the sub-revision of a located watcher's first event, and the watcher.
type Place = (i64, i64, WatcherKey);

/// All watchers of one hub.
#[derive(Default)]
pub struct Registry {
    watchers: Slab<Box<Watcher>>,
    synced: Index,
    /// The watchers that are catching up, sorted by the next revision that they need.
    by_revision: BTreeSet<(i64, WatcherKey)>,
    /// The watchers that are catching up, sorted by their tickets.
    by_ticket: BTreeSet<(u64, WatcherKey)>,
    /// The located watchers, which are in neither of these sets, with their last sub-revisions.
    located: BTreeMap<Place, i64>,
    /// The last result of [`Registry::next_located`].
    located_last: Place,
    /// The postponed watchers, in the order in which they began to wait.
    postponed: BTreeMap<u64, (WatcherKey, Arc<Demand>)>,
    tickets: u64,
    /// Whether the next turn goes to the watcher that is furthest behind.
    is_furthest_next: bool,
    synced_total: usize,
}

impl Registry {
    /// Adds a watch. Unless `synced` is set, the watch first catches up from its `next_revision`.
    pub fn insert(&mut self, watch: Watch, synced: bool) -> WatcherKey {
        self.tickets += 1;
        let slot = self.watchers.insert(Box::new(Watcher {
            watch,
            quiet: true,
            state: WatcherState::Stalled,
            ticket: self.tickets,
            location: None,
        }));
        let key = WatcherKey::try_from(slot).expect("fewer watchers than u32::MAX");
        if synced {
            self.set_synced(key);
        } else {
            self.set_catching_up(key);
        }
        key
    }

    /// Removes a watch.
    pub fn remove(&mut self, key: WatcherKey) -> Watch {
        self.leave(key);
        self.watchers.remove(key as usize).watch
    }

    /// Returns a watcher.
    pub fn get(&self, key: WatcherKey) -> &Watcher {
        &self.watchers[key as usize]
    }

    /// Returns a watcher, so that the caller can record what was sent to it.
    pub fn get_mut(&mut self, key: WatcherKey) -> &mut Watcher {
        &mut self.watchers[key as usize]
    }

    /// Returns a watcher as the recipient of events.
    pub fn recipient(&self, key: WatcherKey) -> Recipient {
        let watch = &self.get(key).watch;
        Recipient {
            key,
            session: watch.session,
            id: watch.id,
            next_revision: watch.next_revision,
            form: watch.form,
            progress_notify: watch.progress_notify,
        }
    }

    /// Whether a watcher is synced.
    pub fn is_synced(&self, key: WatcherKey) -> bool {
        matches!(self.get(key).state, WatcherState::Synced(_))
    }

    /// All watches.
    pub fn watches(&self) -> impl Iterator<Item = &Watch> {
        self.watchers.iter().map(|(_, watcher)| &watcher.watch)
    }

    /// The number of watchers.
    pub fn len(&self) -> usize {
        self.watchers.len()
    }

    /// The number of synced watchers.
    pub fn synced_len(&self) -> usize {
        self.synced_total
    }

    /// Marks a watcher as synced. It must have received all matched events.
    pub fn set_synced(&mut self, key: WatcherKey) {
        self.leave(key);
        let recipient = self.recipient(key);
        let selector = &self.watchers[key as usize].watch.selector;
        let group_slot = self.synced.join(selector, recipient);
        self.synced_total += 1;
        self.watchers[key as usize].state = WatcherState::Synced(group_slot);
    }

    /// Marks a watcher as catching up. If it was stalled, it gets its place in the line back.
    pub fn set_catching_up(&mut self, key: WatcherKey) {
        self.leave(key);
        let watcher = &mut self.watchers[key as usize];
        watcher.state = WatcherState::CatchingUp;
        let revision = watcher.watch.next_revision;
        if let Some(subs) = &watcher.location {
            self.located
                .insert((revision, *subs.start(), key), *subs.end());
        } else {
            self.by_revision.insert((revision, key));
            self.by_ticket.insert((watcher.ticket, key));
        }
    }

    /// Records where the events of a watcher's next revision are. It keeps them while it is stalled.
    pub fn set_located(&mut self, key: WatcherKey, subs: Subs) {
        self.leave(key);
        self.watchers[key as usize].location = Some(subs);
        self.set_catching_up(key);
    }

    /// Marks a watcher as stalled.
    pub fn set_stalled(&mut self, key: WatcherKey) {
        self.leave(key);
    }

    /// Marks a watcher as postponed.
    pub fn set_postponed(&mut self, key: WatcherKey, demand: Arc<Demand>) {
        self.leave(key);
        self.tickets += 1;
        self.postponed.insert(self.tickets, (key, demand));
        self.watchers[key as usize].state = WatcherState::Postponed(self.tickets);
    }

    /// The postponed watchers and their responses, beginning with the one that has waited longest.
    pub fn postponed(&self) -> impl Iterator<Item = &(WatcherKey, Arc<Demand>)> {
        self.postponed.values()
    }

    /// Records that a watcher has received everything before `next_revision`, and moves it to the
    /// end of the line for turns.
    pub fn advance(&mut self, key: WatcherKey, next_revision: i64) {
        let is_catching_up = matches!(self.get(key).state, WatcherState::CatchingUp);
        if is_catching_up {
            self.leave(key);
        }
        self.tickets += 1;
        let watcher = &mut self.watchers[key as usize];
        (watcher.watch.next_revision, watcher.ticket) = (next_revision, self.tickets);
        watcher.location = None;
        if let WatcherState::Synced(GroupSlot { group, position }) = watcher.state {
            let members = &mut self.synced.groups[group as usize].members;
            members[position as usize].next_revision = next_revision;
        }
        if is_catching_up {
            self.set_catching_up(key);
        }
    }

    /// Returns the next watcher to serve from the history.
    ///
    /// Every other turn goes to the watcher that is furthest behind. A turn also serves all watchers
    /// that need the same revisions, so they merge instead of reading the history separately. The
    /// other turns go to the watcher that has waited longest, so that one that lacks few events
    /// isn't held up by one that lacks many.
    pub fn next_in_line(&self) -> Option<WatcherKey> {
        if self.is_furthest_next {
            self.by_revision.first().map(|(_, key)| *key)
        } else {
            self.by_ticket.first().map(|(_, key)| *key)
        }
    }

    /// Records that the watcher from [`Registry::next_in_line`] has been given a turn.
    pub fn count_turn(&mut self) {
        self.is_furthest_next = !self.is_furthest_next;
    }

    /// The number of watchers that wait for a turn.
    pub fn catching_up_len(&self) -> usize {
        self.by_ticket.len()
    }

    /// Whether any watcher waits for a turn.
    pub fn has_turns(&self) -> bool {
        !self.by_ticket.is_empty()
    }

    /// The watchers that wait for a turn from a revision in `from..=to`, sorted by that revision.
    pub fn catching_up_in(&self, from: i64, to: i64) -> Vec<WatcherKey> {
        if from > to {
            return Vec::new();
        }
        self.by_revision
            .range((from, WatcherKey::MIN)..=(to, WatcherKey::MAX))
            .map(|(_, key)| *key)
            .collect()
    }

    /// The watchers that are catching up from before `revision`, including the located ones.
    pub fn behind(&self, revision: i64) -> Vec<WatcherKey> {
        let located = self.located.range(..(revision, i64::MIN, WatcherKey::MIN));
        let mut all = self.catching_up_in(i64::MIN, revision - 1);
        all.extend(located.map(|((_, _, key), _)| *key));
        all
    }

    /// Whether any located watcher waits for its events.
    pub fn has_located(&self) -> bool {
        !self.located.is_empty()
    }

    /// The next located watcher, with its events. The calls go round in the order of the history, so
    /// new watchers of an old revision can't starve those of a later one.
    pub fn next_located(&mut self) -> Option<(WatcherKey, Subs)> {
        let mut later = self.located.range((Excluded(self.located_last), Unbounded));
        let (&place, &last) = later.next().or_else(|| self.located.first_key_value())?;
        self.located_last = place;
        let (_, first, key) = place;
        Some((key, first..=last))
    }

    /// The located watchers all of whose events are among these sub-revisions.
    pub fn located_within(&self, revision: i64, subs: &Subs) -> Vec<WatcherKey> {
        let (first, last) = subs.clone().into_inner();
        self.located
            .range((revision, first, WatcherKey::MIN)..)
            .take_while(|(place, _)| **place <= (revision, last, WatcherKey::MAX))
            .filter(|(_, end)| **end <= last)
            .map(|((_, _, key), _)| *key)
            .collect()
    }

    /// All synced watchers, sorted by [`WatcherKey`].
    pub fn all_synced(&self) -> Vec<WatcherKey> {
        let synced = self
            .watchers
            .iter()
            .filter(|(_, watcher)| matches!(watcher.state, WatcherState::Synced(_)));
        synced.map(|(slot, _)| slot as WatcherKey).collect()
    }

    /// Whether a synced watcher watches this key.
    pub fn is_watched(&self, key: &[u8]) -> bool {
        self.synced.exact.contains_key(key) || self.synced.ranges.contains(key)
    }

    /// Whether a synced watcher watches this key with `prev_kv`.
    pub fn is_previous_wanted(&self, key: &[u8]) -> bool {
        let mut wanted = false;
        let mut check = |group| wanted |= self.synced.groups[group as usize].with_previous > 0;
        if let Some(group) = self.synced.exact.get(key) {
            check(*group);
        }
        self.synced.ranges.for_each_containing(key, &mut check);
        wanted
    }

    /// Matches each event once against the synced watchers.
    pub fn match_synced(&mut self, events: &[&Event]) -> Vec<Hits> {
        self.synced.match_events(events)
    }

    /// Copies the synced watchers of a group into `members`.
    pub fn synced_members(&self, group: GroupKey, members: &mut Vec<Recipient>) {
        members.clear();
        members.extend_from_slice(&self.synced.groups[group as usize].members);
    }

    fn leave(&mut self, key: WatcherKey) {
        let watcher = &mut self.watchers[key as usize];
        match std::mem::replace(&mut watcher.state, WatcherState::Stalled) {
            WatcherState::Stalled => {}
            WatcherState::Postponed(ticket) => drop(self.postponed.remove(&ticket)),
            WatcherState::CatchingUp => {
                let revision = watcher.watch.next_revision;
                if let Some(subs) = &watcher.location {
                    self.located.remove(&(revision, *subs.start(), key));
                } else {
                    self.by_revision.remove(&(revision, key));
                    self.by_ticket.remove(&(watcher.ticket, key));
                }
            }
            WatcherState::Synced(group_slot) => {
                self.synced_total -= 1;
                if let Some(moved) = self.synced.leave(group_slot) {
                    self.watchers[moved as usize].state = WatcherState::Synced(group_slot);
                }
            }
        }
    }
}

/// Groups of watchers, indexed by their key or range.
#[derive(Default)]
struct Index {
    exact: HashMap<Bytes, GroupKey>,
    ranges: Intervals,
    groups: Slab<Box<Group>>,
}

struct Group {
    selector: Selector,
    members: Vec<Recipient>,
    /// The number of members with `prev_kv`.
    with_previous: usize,
    hits: Vec<u32>,
}

impl Index {
    fn join(&mut self, selector: &Selector, watcher: Recipient) -> GroupSlot {
        let group = self.find(selector).unwrap_or_else(|| self.add(selector));
        self.groups[group as usize].with_previous += usize::from(watcher.form.prev_kv);
        let members = &mut self.groups[group as usize].members;
        members.push(watcher);
        let position = u32::try_from(members.len() - 1).expect("fewer watchers than u32::MAX");
        GroupSlot { group, position }
    }

    /// Removes a watcher from its group. If another watcher was moved into the vacated position,
    /// returns that watcher.
    fn leave(&mut self, group_slot: GroupSlot) -> Option<WatcherKey> {
        let group = &mut self.groups[group_slot.group as usize];
        let left = group.members.swap_remove(group_slot.position as usize);
        group.with_previous -= usize::from(left.form.prev_kv);
        let moved = group.members.get(group_slot.position as usize);
        let moved = moved.map(|member| member.key);
        if group.members.is_empty() {
            let group = self.groups.remove(group_slot.group as usize);
            match &group.selector {
                Selector::Key(key) => self.exact.remove(key),
                Selector::Range(start, end) => self.ranges.remove(start, end),
            };
            if is_sparse(self.exact.len(), self.exact.capacity()) {
                self.exact.shrink_to_fit();
            }
        } else if is_sparse(group.members.len(), group.members.capacity()) {
            group.members.shrink_to_fit();
        }
        moved
    }

    fn find(&self, selector: &Selector) -> Option<GroupKey> {
        match selector {
            Selector::Key(key) => self.exact.get(key).copied(),
            Selector::Range(start, end) => self.ranges.get(start, end),
        }
    }

    fn add(&mut self, selector: &Selector) -> GroupKey {
        let slot = self.groups.insert(Box::new(Group {
            selector: selector.clone(),
            // Most groups have one member.
            members: Vec::with_capacity(1),
            with_previous: 0,
            hits: Vec::new(),
        }));
        let group = GroupKey::try_from(slot).expect("fewer groups than u32::MAX");
        match selector.clone() {
            Selector::Key(key) => drop(self.exact.insert(key, group)),
            Selector::Range(start, end) => self.ranges.insert(start, end, group),
        }
        group
    }

    /// Returns the matching groups in the order of their first event. If several groups have the
    /// same first event, the group for the exact key comes first, followed by the range groups in
    /// the order of their ranges.
    fn match_events(&mut self, events: &[&Event]) -> Vec<Hits> {
        let mut touched = Vec::new();
        let Self {
            exact,
            ranges,
            groups,
        } = self;
        for (number, event) in (0u32..).zip(events) {
            let mut hit = |group: GroupKey| {
                let hits = &mut groups[group as usize].hits;
                if hits.is_empty() {
                    touched.push(group);
                }
                hits.push(number);
            };
            if let Some(group) = exact.get(&event.key) {
                hit(*group);
            }
            ranges.for_each_containing(&event.key, &mut hit);
        }
        touched
            .into_iter()
            .map(|group| (group, std::mem::take(&mut groups[group as usize].hits)))
            .collect()
    }
}

#[cfg(test)]
mod tests;
