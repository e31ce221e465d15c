//! The two sizes and the seeds of all tests, both black-box and in the product's crates.
//!
//! `STERNPOST_SIZE` is `quick` (the default, for `make test`) or `full` (for `make conformance`). A
//! test states both of its sizes, as in `size(8, 300)`. `STERNPOST_SEEDS` is a list such as `7`,
//! `1-30` or `6,28,30`, and replaces the seeds of any test. Each function panics if a variable that
//! it reads has another value.

/// The value for the selected size.
#[must_use]
pub fn size<T>(quick: T, full: T) -> T {
    match variable("STERNPOST_SIZE").as_deref() {
        None | Some("quick") => quick,
        Some("full") => full,
        Some(other) => panic!("STERNPOST_SIZE must be quick or full, not {other:?}"),
    }
}

/// The seeds in `STERNPOST_SEEDS`, or else those for the selected size, in the same notation.
#[must_use]
pub fn seeds(quick: &str, full: &str) -> Vec<u64> {
    let usual = size(quick, full);
    given_seeds().unwrap_or_else(|| parse(usual).expect("the test's seeds are well-formed"))
}

/// The seed of a test that makes a single run: the first in `STERNPOST_SEEDS`, or else `usual`.
#[must_use]
pub fn seed(usual: u64) -> u64 {
    given_seeds().map_or(usual, |seeds| seeds[0])
}

/// The seeds in `STERNPOST_SEEDS`, if it is set. There is at least one.
#[must_use]
pub fn given_seeds() -> Option<Vec<u64>> {
    let text = variable("STERNPOST_SEEDS")?;
    let seeds = parse(&text)
        .unwrap_or_else(|| panic!("STERNPOST_SEEDS must be like 7, 1-30 or 6,28,30, not {text:?}"));
    Some(seeds)
}

/// The variables that repeat these seeds at the selected size, for the message of a failed test.
#[must_use]
pub fn repeat_with(seeds: &[u64]) -> String {
    let seeds: Vec<String> = seeds.iter().map(u64::to_string).collect();
    let (size, seeds) = (size("quick", "full"), seeds.join(","));
    format!("repeat with: STERNPOST_SIZE={size} STERNPOST_SEEDS={seeds}")
}

fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

fn parse(text: &str) -> Option<Vec<u64>> {
    let mut seeds = Vec::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
        if first > last {
            return None;
        }
        seeds.extend(first..=last);
    }
    Some(seeds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_numbers_and_ranges() {
        assert_eq!(parse("7"), Some(vec![7]));
        assert_eq!(parse("30,1-3,6"), Some(vec![30, 1, 2, 3, 6]));
        for malformed in ["", "3-1", "1-", "1,,2", "all"] {
            assert_eq!(parse(malformed), None, "{malformed}");
        }
    }
}
