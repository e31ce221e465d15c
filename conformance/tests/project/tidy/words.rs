//! Limits how often comments and docs use words that usually stand in for a proper technical term.

use super::{files, read, root, sources};

/// The words and phrases to count, called markers. They are not forbidden, because some sentences
/// need them.
const MARKERS: [&str; 10] = [
    "whoever",
    "nobody",
    "anybody",
    "somebody",
    "anew",
    "beside",
    "on its way",
    "there is room",
    "of its own",
    "by itself",
];
/// The maximum number of markers per 1,000 words.
const PER_THOUSAND: usize = 1;

/// Counts markers and all words in lines of prose. "What" at the start of a sentence is a marker,
/// too.
fn count<'a>(lines: impl Iterator<Item = &'a str>) -> (usize, usize) {
    let (mut markers, mut words, mut ended) = (0, 0, true);
    for line in lines {
        let line = line.trim();
        let lower = format!(
            " {} ",
            line.to_lowercase().replace(['.', ',', ';', ':', ')'], " ")
        );
        markers += MARKERS
            .iter()
            .map(|marker| lower.matches(&format!(" {marker} ")).count())
            .sum::<usize>();
        let inside = [". What ", "? What "]
            .iter()
            .map(|start| line.matches(start).count());
        markers += inside.sum::<usize>() + usize::from(ended && line.starts_with("What "));
        words += line.split_whitespace().count();
        ended = line.is_empty() || line.ends_with(['.', '?', ':']);
    }
    (markers, words)
}

fn assert_plain(what: &str, counted: impl Iterator<Item = (String, (usize, usize))>) {
    let all: Vec<_> = counted.collect();
    let markers: usize = all.iter().map(|(_, (markers, _))| markers).sum();
    let words: usize = all.iter().map(|(_, (_, words))| words).sum();
    let mut worst: Vec<_> = all
        .iter()
        .filter(|(_, (markers, _))| *markers > 0)
        .collect();
    worst.sort_by_key(|(_, (markers, _))| std::cmp::Reverse(*markers));
    worst.truncate(10);
    assert!(
        markers * 1000 <= words * PER_THOUSAND,
        "{what}: {markers} words that paraphrase a term (see MARKERS) in {words} words, most in {worst:?}"
    );
}

#[test]
fn comments_use_plain_terms() {
    let comments = sources().into_iter().map(|(path, text)| {
        let lines = text.lines().filter_map(|line| {
            let text = line.trim_start().strip_prefix("//")?;
            Some(text.trim_start_matches(['/', '!']))
        });
        (path.display().to_string(), count(lines))
    });
    assert_plain("comments", comments);
}

#[test]
fn docs_use_plain_terms() {
    let docs = files(&root())
        .into_iter()
        .filter(|path| path.extension().is_some_and(|end| end == "md"));
    let docs = docs.map(|path| (path.display().to_string(), count(read(&path).lines())));
    assert_plain("docs", docs);
}

#[test]
fn markers_are_found() {
    let text = [
        "It starts by itself. What follows is",
        "what it was.",
        "What a start",
    ];
    assert_eq!(count(text.into_iter()), (3, 13));
}
