//! An in-memory store that can lose power.

use crate::{backend::Memory, error::Fault, state_machine::StateMachine};
use std::sync::Arc;

/// The disk of a member in a simulation.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    memory: Arc<Memory>,
}

impl MemoryDisk {
    /// Opens the store. May be called only once for each disk.
    pub fn open(&self) -> Result<StateMachine, Fault> {
        StateMachine::on(self.memory.clone())
    }

    /// Starts or ends a simulated write stall. During one, writes that must not
    /// wait are refused. Other writes succeed.
    pub fn set_busy(&self, busy: bool) {
        self.memory.set_busy(busy);
    }

    /// Runs `on_flush` during the next flush, because a real engine accepts writes while it
    /// flushes.
    pub fn while_flushing(&self, on_flush: impl FnOnce() + Send + 'static) {
        self.memory.while_flushing(on_flush);
    }

    /// Returns the disk after a power failure. It contains either all or none
    /// of the data that was not flushed. The old disk stays separate: writes to
    /// it don't reach the new one.
    pub fn power_cut(&self, all: bool) -> Self {
        Self {
            memory: Arc::new(self.memory.after_power_cut(all)),
        }
    }
}
