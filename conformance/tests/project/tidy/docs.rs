//! Checks the Markdown pages: prose is wrapped, and links lead to existing files and headings.

use super::{files, none, read, root};
use std::path::{Path, PathBuf};

const COLUMNS_MAX: usize = 100;

#[test]
fn prose_is_wrapped() {
    let mut found = Vec::new();
    for page in pages() {
        for (number, _) in prose(&read(&page)).filter(|(_, line)| needs_wrapping(line)) {
            found.push(format!("{}:{number}", page.display()));
        }
    }
    none(&format!("prose above {COLUMNS_MAX} columns"), &found);
}

#[test]
fn links_resolve() {
    let mut found = Vec::new();
    for page in pages() {
        for (number, line) in prose(&read(&page)) {
            for link in local_links(line).filter(|link| !resolves(&page, link)) {
                found.push(format!("{}:{number}: {link}", page.display()));
            }
        }
    }
    none("broken links", &found);
}

fn pages() -> impl Iterator<Item = PathBuf> {
    let all = files(&root()).into_iter();
    all.filter(|path| path.extension().is_some_and(|end| end == "md"))
}

/// The numbered lines outside code blocks and outside the block that the benchmark generates.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_block = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```")
            || ["<!-- main:", "<!-- large:"]
                .iter()
                .any(|mark| line.starts_with(mark));
        in_block ^= is_fence;
        !in_block && !is_fence
    })
}

/// Table rows, headings and single words can't be wrapped.
fn needs_wrapping(line: &str) -> bool {
    let bare = line.trim_start();
    line.chars().count() > COLUMNS_MAX && !bare.starts_with(['|', '#']) && bare.contains(' ')
}

fn local_links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|link| !link.contains(':'))
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        _ => page.with_file_name(file),
    };
    target.exists() && (fragment.is_empty() || anchors(&read(&target)).any(|id| id == fragment))
}

/// The anchors that GitHub derives from the headings of a page.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = prose(text).filter(|(_, line)| line.starts_with('#'));
    headings.map(|(_, line)| {
        let title = line.trim_start_matches(['#', ' ']);
        let mut anchor = title.to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        anchor
    })
}
