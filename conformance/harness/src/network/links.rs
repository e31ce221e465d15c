//! Rules for the links between hosts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The quality of a link in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// Drop all packets.
    pub cut: bool,
    /// Drop the packets that open a TCP connection, as a firewall does.
    pub refuses_dials: bool,
    /// Percentage of lost packets.
    pub loss_percent: u32,
    /// Percentage of duplicated packets.
    pub duplicate_percent: u32,
    /// Minimum delay.
    pub delay: Duration,
    /// The upper limit of a random delay that is added to `delay`. The random delay reorders
    /// packets.
    pub jitter: Duration,
    /// Bandwidth limit.
    pub bytes_per_sec: Option<u64>,
}

impl Rule {
    /// A link that drops all packets.
    pub const CUT: Self = Self {
        cut: true,
        refuses_dials: false,
        loss_percent: 0,
        duplicate_percent: 0,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        bytes_per_sec: None,
    };
}

/// The rules by sender and receiver. A link without a rule delivers packets immediately.
#[derive(Default)]
pub struct Links {
    rules: Mutex<BTreeMap<(u8, u8), Rule>>,
}

impl Links {
    /// Sets the rule for one direction of a link.
    pub fn set(&self, from: u8, to: u8, rule: Rule) {
        self.rules().insert((from, to), rule);
    }

    /// Sets the rule for both directions of a link.
    pub fn set_both(&self, one: u8, other: u8, rule: Rule) {
        self.set(one, other, rule);
        self.set(other, one, rule);
    }

    /// Removes all rules.
    pub fn heal(&self) {
        self.rules().clear();
    }

    /// The rule for packets from one host to another.
    #[must_use]
    pub fn rule(&self, from: u8, to: u8) -> Rule {
        self.rules().get(&(from, to)).copied().unwrap_or_default()
    }

    fn rules(&self) -> MutexGuard<'_, BTreeMap<(u8, u8), Rule>> {
        self.rules.lock().expect("no holder panics")
    }
}
