//! Counts the outcomes of the keys, and names those that are skipped.

use super::Outcome;
use std::io::{self, Write as _};
use sternpost_process::text::escape;

/// The number of keys with each outcome.
#[derive(Default)]
pub struct Tally {
    /// They were written.
    pub written: u64,
    /// They had the wanted value already.
    pub as_wanted: u64,
    /// They weren't as they were seen.
    pub changed: u64,
    /// Their lease has ended.
    pub without_lease: u64,
    /// The server has refused them.
    pub refused: u64,
    /// The first and the last revision that was written.
    pub revisions: Option<(i64, i64)>,
}

impl Tally {
    /// Counts a key, and prints it if it is left alone although it differs.
    pub fn add(&mut self, key: &[u8], outcome: Outcome) -> io::Result<()> {
        let (count, why) = match outcome {
            Outcome::Unknown => return Ok(()),
            Outcome::Written(revision) => {
                let (first, last) = self.revisions.unwrap_or((revision, revision));
                self.revisions = Some((first.min(revision), last.max(revision)));
                (&mut self.written, None)
            }
            Outcome::AsWanted => (&mut self.as_wanted, None),
            Outcome::Changed(_) => (&mut self.changed, Some("changed since")),
            Outcome::NoLease => (&mut self.without_lease, Some("its lease has ended")),
            Outcome::Denied => (&mut self.refused, Some("permission denied")),
            Outcome::TooLarge => (
                &mut self.refused,
                Some("too large for the server's --max-request-bytes"),
            ),
        };
        *count += 1;
        why.map_or(Ok(()), |why| {
            writeln!(io::stdout(), "skip ({why})\t{}", escape(key))
        })
    }
}
