//! Lets a test repeat its work until its share of the time is used.

use crate::{size, variable};
use std::time::{Duration, Instant};

/// The numbers of a test's rounds, from 0. With a time budget, there are as many as begin within
/// that time, but at least `quick`.
pub fn rounds(quick: u64, full: u64) -> impl Iterator<Item = u64> {
    let budget = Budget::given(quick);
    let count = size(quick, full);
    (0..).take_while(move |round| budget.map_or(*round < count, |it| it.allows(*round)))
}

#[derive(Clone, Copy)]
pub(crate) struct Budget {
    /// The number of rounds that run however long they take.
    pub least: u64,
    pub end: Instant,
}

impl Budget {
    /// The budget in `STERNPOST_SECONDS`, counted from now.
    pub fn given(least: u64) -> Option<Self> {
        let text = variable("STERNPOST_SECONDS")?;
        let Ok(seconds) = text.parse() else {
            panic!("STERNPOST_SECONDS must be a whole number, not {text:?}");
        };
        let end = Instant::now() + Duration::from_secs(seconds);
        Some(Self { least, end })
    }

    /// Whether another round may begin after this many.
    pub fn allows(self, begun: u64) -> bool {
        begun < self.least || Instant::now() < self.end
    }
}
