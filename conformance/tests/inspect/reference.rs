//! Checks the pages in `docs/reference` that `scripts/reference.py` generates.

use std::{collections::BTreeSet, fs, path::Path};
use sternpost_conformance::{binaries, metrics, snapshots};

#[test]
fn the_generated_pages_are_current() {
    let script = binaries::root().join("scripts/reference.py");
    let [script, server] = [script, binaries::sternpost()].map(|it| it.display().to_string());
    let output = snapshots::run(Path::new("python3"), &[&script, "--check", &server]);
    assert_eq!(output.code, 0, "{}{}", output.answer, output.errors);
}

/// `print-reference` builds its own registry, so it could miss a metric that a member adds.
#[test]
fn the_page_of_metrics_agrees_with_a_member() {
    let member = super::server("--metrics=extensive --sternpost-usage").start();
    super::etcdctl(member.endpoint(), "put /a/b c");
    super::etcdctl(member.endpoint(), "get /a/b");
    let page = read("docs/reference/metrics.md");
    for (name, family) in metrics::families(&member.get("/metrics").body) {
        let start = format!("| `{name}` | {} |", family.kind);
        let rest = page.lines().find_map(|line| line.strip_prefix(&start));
        let cell = rest.and_then(|rest| rest.split('|').next());
        let cell = cell.unwrap_or_else(|| panic!("the page lacks {start}"));
        let labels: BTreeSet<_> = words(cell).map(str::to_owned).collect();
        assert_eq!(labels, family.labels, "{name}");
    }
}

/// An alert with a misspelled metric would never fire.
#[test]
fn alerts_use_only_listed_metrics() {
    let (rules, page) = (read("deploy/alerts.yml"), read("docs/reference/metrics.md"));
    for (at, _) in rules.match_indices("{job=") {
        let name = words(&rules[..at]).next_back().unwrap();
        let listed = format!("| `{}` |", name.trim_end_matches("_bucket"));
        assert!(name == "up" || page.contains(&listed), "{name}");
    }
}

fn words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_')
        .filter(|word| !word.is_empty())
}

fn read(file: &str) -> String {
    let path = binaries::root().join(file);
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// The help is wrapped, which would cut a long example into two commands.
#[test]
fn no_example_is_wrapped() {
    let page = fs::read_to_string(binaries::root().join("docs/reference/commands.md"));
    let page = page.expect("the page exists").replace("\\\n", "");
    let sections = Vec::from_iter(page.split("\nExamples:\n").skip(1));
    assert!(sections.len() > 10, "the examples have another heading");
    for section in sections {
        let examples = section.lines().take_while(|it| !it.starts_with("```"));
        for line in examples.filter(|it| it.starts_with("  ")) {
            assert!(line.contains("sternpost "), "{line}");
        }
    }
}
