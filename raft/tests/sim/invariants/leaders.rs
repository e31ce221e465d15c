//! There is at most one leader in a term.

use super::Checked;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Leaders(BTreeMap<u64, u64>);

impl Leaders {
    /// Records a leader. Returns whether it is the first report for that term.
    pub fn leads(&mut self, member: u64, term: u64) -> Result<bool, String> {
        match self.0.insert(term, member) {
            None => Ok(true),
            Some(other) if other == member => Ok(false),
            Some(other) => Err(format!("term {term} has two leaders: {other} and {member}")),
        }
    }

    /// The latest term that has had a leader.
    pub fn latest_term(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(term, _)| *term)
    }

    /// Records a leader that a member has reported in its status.
    pub fn reported(&mut self, member: u64, term: u64) -> Checked {
        self.leads(member, term).map(drop)
    }
}
