//! Counts how often a differential run reaches each class of messages, such as range requests with
//! a negative limit.

use std::collections::BTreeMap;

/// The state of the store at the time of a request. It decides whether a requested revision counts
/// as past or future.
#[derive(Clone, Copy, Debug)]
pub struct StoreState {
    /// The newest revision.
    pub revision: i64,
    /// The revision of the last compaction; -1 before the first.
    pub compacted: i64,
}

/// A class of messages. It consists of a label, which begins with a field name, and a predicate
/// that tests whether a message belongs to the class.
pub type Class<T> = (&'static str, fn(&T, StoreState) -> bool);

/// One counter for each class of each message type.
#[derive(Default)]
pub struct Tally {
    messages: BTreeMap<&'static str, Vec<(String, u64)>>,
}

impl Tally {
    /// Registers the classes of a message.
    pub fn list<T>(&mut self, message: &'static str, classes: &[Class<T>]) {
        self.list_names(message, classes.iter().map(|(name, _)| (*name).to_owned()));
    }

    /// Registers classes that have a name but no predicate. [`Tally::hit`] counts them by index.
    pub fn list_names(&mut self, message: &'static str, names: impl Iterator<Item = String>) {
        let before = self
            .messages
            .insert(message, names.map(|name| (name, 0)).collect());
        assert!(before.is_none(), "{message} is listed twice");
    }

    /// Counts every class that the value belongs to.
    pub fn count<T>(
        &mut self,
        message: &'static str,
        classes: &[Class<T>],
        value: &T,
        now: StoreState,
    ) {
        for (index, (_, holds)) in classes.iter().enumerate() {
            if holds(value, now) {
                self.hit(message, index);
            }
        }
    }

    /// Counts one occurrence of the class at this index.
    pub fn hit(&mut self, message: &'static str, index: usize) {
        let listed = self.messages.get_mut(message);
        listed.expect("the message was registered")[index].1 += 1;
    }

    /// Adds the counts of another tally with the same classes.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.messages.values_mut().zip(other.messages.values()) {
            for ((_, mine), (_, theirs)) in mine.iter_mut().zip(theirs) {
                *mine += theirs;
            }
        }
    }

    /// Returns the message name, the label and the count of every class.
    pub fn items(&self) -> impl Iterator<Item = (&'static str, &str, u64)> {
        self.messages.iter().flat_map(|(message, classes)| {
            classes
                .iter()
                .map(|(class, count)| (*message, class.as_str(), *count))
        })
    }
}
