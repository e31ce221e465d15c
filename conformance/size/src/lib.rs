//! The sizes, seeds and time budgets of all tests, both black-box and in the product's crates.
//!
//! `STERNPOST_SIZE` is `quick` (the default, for `make test`) or `full` (for `make conformance`). A
//! test states both of its sizes, as in `size(8, 300)`. `STERNPOST_SEEDS` is a list such as `7`,
//! `1-30` or `6,28,30`, and replaces the seeds of any test. `STERNPOST_SECONDS` is a time budget for
//! each test that has [`seeds`] or [`rounds`]. Each function panics if a variable that it reads has
//! another value.

mod budget;
mod notes;
mod seeds;

pub use budget::rounds;
pub use notes::{repeat, skip};
pub use seeds::{Seeds, repeat_with, seed, seeds};

/// The value for the selected size.
#[must_use]
pub fn size<T>(quick: T, full: T) -> T {
    match variable("STERNPOST_SIZE").as_deref() {
        None | Some("quick") => quick,
        Some("full") => full,
        Some(other) => panic!("STERNPOST_SIZE must be quick or full, not {other:?}"),
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}
