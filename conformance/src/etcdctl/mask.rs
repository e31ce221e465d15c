//! The table of permitted differences between etcdctl's outputs for two correct servers. Everything
//! else must be equal.

use super::run::{self, Output};
use std::collections::BTreeMap;

/// A permitted difference: the number or quoted text that follows any of the strings in `after`.
pub struct Mask {
    /// The text before the value, in each output format.
    pub after: &'static [&'static str],
    /// The reason why two correct servers can differ.
    pub why: &'static str,
}

/// All permitted differences. Each masked value is found by the text that precedes it.
pub const MASKS: &[Mask] = &[
    Mask {
        after: &["\"raft_term\":", "\"RaftTerm\" : ", "\"raftTerm\":"],
        why: "counts elections, and the two raft libraries start counting differently",
    },
    Mask {
        after: &[
            "\"raftIndex\":",
            "\"RaftIndex\" : ",
            "\"raftAppliedIndex\":",
            "\"RaftAppliedIndex\" : ",
        ],
        why: "counts log entries, including each server's internal ones",
    },
    Mask {
        after: &[
            "\"dbSize\":",
            "\"DBSize\" : ",
            "\"dbSizeInUse\":",
            "\"DBSizeInUse\" : ",
        ],
        why: "file sizes depend on the storage engine",
    },
    Mask {
        after: &[
            "took = ",
            "took ",
            "\"took\":\"",
            "\"Took\" : \"",
            "\"took\" : \"",
            "\"Took\" : ",
        ],
        why: "measured time",
    },
    Mask {
        after: &["remaining(", "\"ttl\":"],
        why: "remaining seconds by the server's clock",
    },
    Mask {
        after: &[
            "Throughput is ",
            "Throughput too low: ",
            "Slowest request took too long: ",
            "Slowest request took ",
            "Stddev is ",
            "Stddev too high: ",
        ],
        why: "measured load",
    },
];

/// Columns of `endpoint status` that are masked: sizes, percentages and raft indexes.
const STATUS_COLUMNS: [usize; 6] = [4, 5, 6, 10, 11, 12];
/// Number of columns of `endpoint status`.
const STATUS_WIDTH: usize = 16;

/// Ids and addresses of a server, with placeholders that are the same for both servers.
pub struct Identity {
    names: Vec<(String, String)>,
}

impl Identity {
    /// Reads the ids and addresses with etcdctl.
    #[must_use]
    pub fn of(endpoint: &str) -> Self {
        let words = ["member", "list", "-w", "fields"].map(str::to_owned);
        let text = run::etcdctl(endpoint, &words, "", None).stdout;
        let mut names = Vec::new();
        for (field, name) in [
            ("\"ClusterID\" : ", "CLUSTER"),
            ("\"MemberID\" : ", "MEMBER"),
            ("\"PeerURL\" : ", "PEER-URL"),
            ("\"ClientURL\" : ", "CLIENT-URL"),
        ] {
            let Some(value) = text.lines().find_map(|line| line.strip_prefix(field)) else {
                continue;
            };
            let value = value.trim_matches('"').to_owned();
            if let Ok(number) = value.parse::<u64>() {
                names.push((format!("{number:x}"), name.to_owned()));
            }
            names.push((value, name.to_owned()));
        }
        names.push((endpoint.to_owned(), "ENDPOINT".to_owned()));
        Self { names }
    }

    /// Creates an identity from pairs of value and placeholder.
    #[must_use]
    pub fn known(names: Vec<(String, String)>) -> Self {
        Self { names }
    }
}

/// Replaces all values that may differ.
#[must_use]
pub fn apply(identity: &Identity, bound: &BTreeMap<String, String>, mut output: Output) -> Output {
    // Rewrite the result of `check perf` before applying the masks. A mask would otherwise alter
    // its failure message "took too long", and the rewrite would no longer match that message.
    if output.stdout.contains("Throughput") {
        ignore_load_result(&mut output);
    }
    for text in [&mut output.stdout, &mut output.errors] {
        for (value, name) in &identity.names {
            *text = text.replace(value, name);
        }
        for (name, id) in bound.iter().filter(|(_, id)| !id.is_empty()) {
            *text = text.replace(id.as_str(), name);
            // Some formats omit the leading zeros of an id, others print it in decimal.
            if let Ok(number) = i64::from_str_radix(id, 16) {
                for form in [
                    format!("{number:016x}"),
                    format!("{number:x}"),
                    number.to_string(),
                ] {
                    *text = text.replace(&form, name);
                }
            }
        }
        // Go's text format of protobuf messages uses one or two spaces, which varies from build to
        // build.
        *text = text.replace("  alarm:", " alarm:");
        *text = text.lines().map(|line| masked_line(line) + "\n").collect();
    }
    output
}

/// Rewrites the output of a failed `check perf` as a pass, because the result depends on the
/// machine's load. Two of the tool's three failure messages lack the `FAIL:` prefix.
fn ignore_load_result(output: &mut Output) {
    for (verdict, neutral) in [
        ("FAIL", "PASS"),
        ("too low: ", "is "),
        (
            "Slowest request took too long: ",
            "PASS: Slowest request took ",
        ),
        ("Stddev too high: ", "PASS: Stddev is "),
    ] {
        output.stdout = output.stdout.replace(verdict, neutral);
    }
    output.end.clear();
    output.errors.clear();
}

/// Finds the first id in etcdctl's output: the number after `"ID"`, or a word of 16 hexadecimal
/// digits (fewer if the id starts with zeros).
#[must_use]
pub fn first_id(text: &str) -> Option<String> {
    let after = text
        .split_once("\"ID\" : ")
        .or_else(|| text.split_once("\"ID\":"));
    if let Some((_, after)) = after {
        let digits: String = after.chars().take_while(char::is_ascii_digit).collect();
        return digits.parse::<i64>().ok().map(|id| format!("{id:016x}"));
    }
    let is_hex = |word: &&str| {
        (12..=16).contains(&word.len()) && word.bytes().all(|b| b.is_ascii_hexdigit())
    };
    text.split(|c: char| !c.is_ascii_alphanumeric())
        .find(is_hex)
        .map(str::to_owned)
}

fn masked_line(line: &str) -> String {
    if line.starts_with(['┌', '├', '└']) {
        return "border".to_owned();
    }
    let mut line = line.to_owned();
    for word in MASKS.iter().flat_map(|mask| mask.after) {
        line = mask_after(&line, word);
    }
    if line.starts_with('│') {
        let cells: Vec<&str> = line.trim_matches('│').split('│').map(str::trim).collect();
        return mask_cells(&cells).join(" | ");
    }
    let cells: Vec<&str> = line.split(", ").collect();
    if cells.len() == STATUS_WIDTH {
        return mask_cells(&cells).join(", ");
    }
    line
}

/// Masks durations in any table row, and `STATUS_COLUMNS` in a row of `endpoint status`. Such a row
/// is recognized by its number of columns.
fn mask_cells(cells: &[&str]) -> Vec<String> {
    let is_head = cells.contains(&"ENDPOINT") && cells.contains(&"VERSION");
    let masked = |(column, cell): (usize, &&str)| {
        let is_status = cells.len() == STATUS_WIDTH && !is_head;
        let is_time = cell.ends_with('s') && cell.starts_with(|c: char| c.is_ascii_digit());
        if (is_status && STATUS_COLUMNS.contains(&column)) || is_time {
            "*".to_owned()
        } else {
            (*cell).to_owned()
        }
    };
    cells.iter().enumerate().map(masked).collect()
}

/// Replaces the value after each occurrence of `word`.
fn mask_after(line: &str, word: &str) -> String {
    let mut masked = String::new();
    let mut rest = line;
    while let Some((before, after)) = rest.split_once(word) {
        masked.push_str(before);
        masked.push_str(word);
        masked.push('*');
        rest = after.trim_start_matches(|c: char| c.is_alphanumeric() || "-.µ".contains(c));
    }
    masked.push_str(rest);
    masked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_id_of_16_digits_is_not_taken_for_hexadecimal() {
        let id = 0x0007_7a8c_b476_b36a_i64;
        assert_eq!(id.to_string().len(), 16);
        for text in [
            format!("\"ClusterID\" : 1234\n\"ID\" : {id}\n"),
            format!("{{\"header\":{{}},\"ID\":{id}}}"),
            format!("lease {id:016x} granted with TTL(700s)\n"),
        ] {
            assert_eq!(
                first_id(&text).as_deref(),
                Some("00077a8cb476b36a"),
                "{text}"
            );
        }
    }

    #[test]
    fn failed_and_passed_check_perf_are_equal_after_masking() {
        let masked = |text: &str, end: &str| {
            let output = Output {
                end: end.to_owned(),
                stdout: text.to_owned(),
                errors: String::new(),
            };
            apply(&Identity::known(Vec::new()), &BTreeMap::new(), output)
        };
        let fast = "PASS: Throughput is 150 writes/s\nPASS: Slowest request took 0.1s\nPASS: Stddev is 0.01s\nPASS\n";
        let slow = "FAIL: Throughput too low: 12 writes/s\nSlowest request took too long: 0.6s\nStddev too high: 0.2s\nFAIL\n";
        assert_eq!(masked(slow, "1"), masked(fast, "0"));
    }
}
