//! The report of a run. Each section adds a few rows to the table in a Markdown page, and prints
//! all its details to the terminal.

use crate::budget::{Check, number};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// The sections in the table of the page.
pub const TABLE: &[&str] = &[
    "cluster",
    "kubernetes-5000",
    "failover",
    "capped",
    "hot-keys",
    "same-limit",
    "soak",
    "pods",
    "watch-lat",
    "api-server",
    "defragment",
    "neighbours",
    "catch-up",
    "medium-cluster",
    "defragment-small",
    "values-1k",
    "values-100k",
    "values-1m",
    "snapshot",
    "archive",
    "restore",
    "large-store",
    "large-backup",
];
/// The sections of the table that run only if `--only` names them, because they need up to 40 GB.
pub const ON_REQUEST: &[&str] = &["large-store", "large-backup"];
/// The marks around the table.
const BEGIN: &str = "<!-- main: begin -->";
const END: &str = "<!-- main: end -->";
const HEAD: &str = "| section | load | server CPU | throughput | p99 | memory |\n\
                    |---|---|---|---|---|---|\n";

/// The results of a section.
pub struct Section {
    /// The heading of the details.
    pub title: String,
    /// The details: a description of the measurement, and tables.
    pub text: String,
    /// The most important results.
    pub rows: Vec<Row>,
    /// The limits to check.
    pub checks: Vec<Check>,
}

impl Section {
    /// A section that has no details beyond its rows.
    #[must_use]
    pub fn of_rows(title: String, rows: Vec<Row>, checks: Vec<Check>) -> Self {
        let lines: Vec<_> = rows.iter().map(Row::markdown).collect();
        let text = format!("{HEAD}{}", lines.join("\n"));
        Self {
            title,
            text,
            rows,
            checks,
        }
    }

    /// The details as Markdown.
    #[must_use]
    pub fn details(&self) -> String {
        format!("## {}\n\n{}\n", self.title, self.text.trim_end())
    }
}

/// A row of the table. Its cells are made by [`compare`], or empty.
#[derive(Clone, Debug, Default)]
pub struct Row {
    /// The name for `--only`. All rows with the same name are replaced together.
    pub name: &'static str,
    /// A short description of the load.
    pub load: String,
    /// Server CPU per operation.
    pub cpu: String,
    /// Operations per second.
    pub throughput: String,
    /// 99th percentile of the latency.
    pub p99: String,
    /// Anonymous memory of the server.
    pub memory: String,
}

impl Row {
    fn markdown(&self) -> String {
        let cells = [
            &self.load,
            &self.cpu,
            &self.throughput,
            &self.p99,
            &self.memory,
        ];
        let cells = cells.map(|cell| format!(" {cell} |").replace("  ", " "));
        format!("| `{}` |{}", self.name, cells.concat())
    }
}

/// A cell with the values of both servers and their ratio. If `etcd` is NaN, etcd was not measured,
/// and the cell has only Sternpost's value.
#[must_use]
pub fn compare(etcd: f64, ours: f64, unit: &str) -> String {
    if etcd.is_nan() {
        return format!("{}{unit}", number(ours));
    }
    if etcd == 0.0 {
        return format!("0 → {}{unit}", number(ours));
    }
    let ratio = number(ours / etcd);
    format!("{} → {}{unit} ({ratio}x)", number(etcd), number(ours))
}

/// Writes `rows` into the table in `file`, replacing existing rows that have the same names.
/// `run` describes the machine and the versions.
///
/// # Panics
/// When the file cannot be written.
pub fn write(file: &Path, rows: &[Row], run: &str) {
    let page = fs::read_to_string(file).unwrap_or_default();
    fs::write(file, update_page(&page, TABLE, rows, run)).expect("--out can be written");
}

/// All rows with the same name, and the run that measured them.
struct Entry {
    name: String,
    run: String,
    rows: Vec<String>,
}

/// Replaces only the text between the table's marks.
fn update_page(page: &str, sections: &[&str], rows: &[Row], run: &str) -> String {
    let (before, inside, after) = parts(page);
    let mut entries = parse(inside);
    for entry in &mut entries {
        if rows.iter().any(|row| row.name == entry.name) {
            entry.rows.clear();
        }
    }
    for row in rows.iter().filter(|row| sections.contains(&row.name)) {
        add(&mut entries, row.name, run, row.markdown());
    }
    format!("{before}{BEGIN}\n{}{END}{after}", render(&entries))
}

/// Splits the page into the text before, between and after the marks. If the page has no marks, the
/// table goes at its end.
fn parts(page: &str) -> (String, &str, &str) {
    let marked = page.split_once(BEGIN).and_then(|(before, rest)| {
        let (inside, after) = rest.split_once(END)?;
        Some((before.to_owned(), inside, after))
    });
    marked.unwrap_or_else(|| match page {
        "" => ("# Benchmarks\n\n".to_owned(), "", "\n"),
        _ => (format!("{page}\n"), "", "\n"),
    })
}

/// Appends a row to the entry `name`, and records `run` as the run that measured all rows of that
/// entry.
fn add(entries: &mut Vec<Entry>, name: &str, run: &str, row: String) {
    if let Some(entry) = entries.iter_mut().find(|entry| entry.name == name) {
        run.clone_into(&mut entry.run);
        entry.rows.push(row);
    } else {
        entries.push(Entry {
            name: name.to_owned(),
            run: run.to_owned(),
            rows: vec![row],
        });
    }
}

fn parse(inside: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    let runs: Vec<(&str, &str)> = inside
        .lines()
        .filter_map(|line| line.strip_prefix("- ")?.split_once(": `"))
        .collect();
    for row in inside.lines() {
        let Some((name, _)) = row.strip_prefix("| `").and_then(|row| row.split_once('`')) else {
            continue;
        };
        let measured = |(_, names): &&(&str, &str)| names.split('`').any(|other| other == name);
        let run = runs.iter().find(measured).map_or("unknown", |(run, _)| run);
        add(&mut entries, name, run, row.to_owned());
    }
    entries
}

/// Renders a list of the runs, followed by the table. The list names the entries that each run
/// measured.
fn render(entries: &[Entry]) -> String {
    let mut runs: Vec<(&str, String)> = Vec::new();
    for entry in entries {
        match runs.iter_mut().find(|(run, _)| *run == entry.run) {
            Some((_, names)) => {
                let _ = write!(names, ", `{}`", entry.name);
            }
            None => runs.push((&entry.run, format!("`{}`", entry.name))),
        }
    }
    let runs: String = runs
        .iter()
        .map(|(run, names)| format!("- {run}: {names}\n"))
        .collect();
    let rows: Vec<&str> = entries
        .iter()
        .flat_map(|entry| entry.rows.iter().map(String::as_str))
        .collect();
    format!("{runs}\n{HEAD}{}\n", rows.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECTIONS: &[&str] = &["put", "load", "quota"];

    fn row(name: &'static str, cpu: &str) -> Row {
        Row {
            name,
            cpu: cpu.to_owned(),
            ..Row::default()
        }
    }

    #[test]
    fn a_section_replaces_only_its_own_rows() {
        let old = [row("put", "1"), row("load", "2"), row("load", "3")];
        let page = update_page("", SECTIONS, &old, "Monday");
        let page = update_page(
            &page,
            SECTIONS,
            &[row("quota", "4"), row("other", "6")],
            "Tuesday",
        );
        let page = update_page(&page, SECTIONS, &[row("load", "5")], "Tuesday");
        let expected = format!(
            "# Benchmarks\n\n<!-- main: begin -->\n- Monday: `put`\n- Tuesday: `load`, `quota`\n\n{HEAD}\
             | `put` | | 1 | | | |\n| `load` | | 5 | | | |\n| `quota` | | 4 | | | |\n<!-- main: end -->\n"
        );
        assert_eq!(page, expected);
    }

    #[test]
    fn text_around_the_marks_is_kept() {
        let old = "top\n<!-- main: begin -->\nforeign\n<!-- main: end -->\n\nbottom\n";
        let new = update_page(old, SECTIONS, &[row("put", "1")], "Monday");
        assert!(new.starts_with("top\n<!-- main: begin -->\n- Monday: `put`\n\n| section"));
        assert!(new.ends_with("| `put` | | 1 | | | |\n<!-- main: end -->\n\nbottom\n"));
    }

    /// The page must have the format that the benchmark generates. Otherwise a run that measures
    /// only some sections would lose or change the rows of the other sections.
    #[test]
    fn docs_page_has_the_generated_format() {
        let page = include_str!("../../docs/reference/benchmarks.md");
        assert_eq!(update_page(page, TABLE, &[], "Monday"), page);
    }

    #[test]
    fn a_cell_compares_both_servers() {
        assert_eq!(compare(275.0, 150.0, " µs"), "275 → 150 µs (0.55x)");
        assert_eq!(compare(f64::NAN, 25.3, " µs"), "25.3 µs");
    }
}
