//! The command line of the benchmark.

use crate::report::{ON_REQUEST, TABLE};
use std::path::PathBuf;

/// The options of a run. The performance limits are meant for the default sizes.
#[derive(Clone, Debug)]
pub struct Options {
    /// Names of the workloads and sections to run.
    pub only: Vec<String>,
    /// How many rounds to run for each workload, or how many pairs of windows to measure for each
    /// operation.
    pub rounds: Option<usize>,
    /// How often a data set is measured from the start. Each figure is the median.
    pub runs: Option<u64>,
    /// Keys to load, instead of the section's default.
    pub keys: Option<u64>,
    /// Length of a window in seconds, instead of the section's default.
    pub secs: Option<u64>,
    /// The rate of the measured requests, per second, instead of the section's default.
    pub rate: Option<u64>,
    /// Whether to also measure etcd, in the sections where that comparison is optional. `--ours`
    /// turns this off.
    pub reference: bool,
    /// Whether the run fails if a limit is missed.
    pub assert: bool,
    /// The Markdown page whose table is updated.
    pub out: Option<PathBuf>,
    /// The file for the details of all sections.
    pub details: Option<PathBuf>,
}

impl Options {
    /// Reads the arguments that the crate's documentation lists.
    ///
    /// # Errors
    /// Returns a message if an option is unknown, or if its value is missing or invalid.
    pub fn read(mut arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let usual = TABLE.iter().filter(|name| !ON_REQUEST.contains(name));
        let mut options = Self {
            only: usual.map(ToString::to_string).collect(),
            rounds: None,
            runs: None,
            keys: None,
            secs: None,
            rate: None,
            reference: true,
            assert: false,
            out: None,
            details: None,
        };
        while let Some(name) = arguments.next() {
            match name.as_str() {
                "--ours" => {
                    options.reference = false;
                    continue;
                }
                "--assert" => {
                    options.assert = true;
                    continue;
                }
                _ => {}
            }
            let value = arguments
                .next()
                .ok_or_else(|| format!("{name} needs a value"))?;
            let number = || {
                value
                    .parse::<u64>()
                    .map_err(|_| format!("{name} needs a number, not {value}"))
            };
            match name.as_str() {
                "--only" => options.only = value.split(',').map(str::to_owned).collect(),
                "--rounds" => options.rounds = usize::try_from(number()?).ok(),
                "--runs" => options.runs = Some(number()?),
                "--keys" => options.keys = Some(number()?),
                "--secs" => options.secs = Some(number()?),
                "--rate" => options.rate = Some(number()?),
                "--out" => options.out = Some(value.into()),
                "--details" => options.details = Some(value.into()),
                _ => return Err(format!("unknown option {name}")),
            }
        }
        Ok(options)
    }

    /// Whether a workload or section is selected.
    #[must_use]
    pub fn wants(&self, name: &str) -> bool {
        self.only.iter().any(|wanted| wanted == name)
    }

    /// Formats the options that change the size of the run, such as `, --rounds 5, --keys 9`.
    #[must_use]
    pub fn sizes(&self) -> String {
        let sizes = [
            ("--rounds", self.rounds.map(|rounds| rounds as u64)),
            ("--runs", self.runs),
            ("--keys", self.keys),
            ("--secs", self.secs),
            ("--rate", self.rate),
        ];
        let given = sizes
            .iter()
            .filter_map(|(name, size)| Some((name, (*size)?)));
        given
            .map(|(name, size)| format!(", {name} {size}"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Options, String> {
        Options::read(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn valid_options_are_parsed_and_invalid_ones_rejected() {
        let line = "--only put-1,lease --rounds 5 --runs 3 --keys 9 --ours --assert --details file";
        let options = read(line).expect("all options are valid");
        assert!(options.wants("lease") && !options.wants("put-1000"));
        assert_eq!((options.rounds, options.reference), (Some(5), false));
        assert!(options.assert && options.details.is_some());
        assert_eq!(options.sizes(), ", --rounds 5, --runs 3, --keys 9");
        let default = read("").expect("no option is required");
        assert!(default.wants("cluster") && !default.wants("large-store"));
        for line in ["--only", "--rounds x", "--fast 1"] {
            assert!(read(line).is_err(), "{line}");
        }
    }
}
