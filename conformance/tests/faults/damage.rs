//! Tests the server with damaged, missing, swapped and outdated files. The server must refuse them
//! with a clear message, repair them, or be unaffected. It must never serve wrong data.
//!
//! Bits are flipped one at a time, equally many in the log, the store and the manifest.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};
use std::time::Duration;
use sternpost_conformance::disk::answers::compare;
use sternpost_conformance::disk::dataset::{DataDirCopy, Dataset};
use sternpost_conformance::disk::verdict::{Verdict, judge};
use sternpost_conformance::disk::wal::{APPEND, VOTE, records};
use sternpost_conformance::snapshots::{ToolOutput, save, tool};
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_conformance::{seed, size};

const SEED: u64 = 9;
/// Bits are also flipped in this many bytes after the end of the log. Those flips must have no
/// effect.
const BEYOND_THE_END: usize = 4096;
/// Time limit for the background check to read the whole store.
const LOG_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_is_never_served() {
    let dataset = Dataset::create().await;
    let mut rng = StdRng::seed_from_u64(seed(SEED));
    let manifest = [
        dataset.files("state", ""),
        // The manifest is the most important file, so choose it more often.
        vec![manifest(&dataset); 6],
    ]
    .concat();
    let is_small = |file: &PathBuf| {
        let name = file.display().to_string();
        ["MANIFEST", "CURRENT", "OPTIONS", "IDENTITY"]
            .iter()
            .any(|part| name.contains(part))
    };
    let manifest: Vec<PathBuf> = manifest.into_iter().filter(is_small).collect();
    let classes = [
        ("log", dataset.segments(), BEYOND_THE_END),
        ("store", dataset.files("state", ".sst"), 0),
        ("manifest", manifest, 0),
    ];
    let mut wrong = Vec::new();
    for (class, files, beyond) in classes {
        assert!(!files.is_empty(), "{class}");
        let mut counts = [0; 4];
        for nth in 0..size(3, 100) {
            let file = &files[rng.random_range(0..files.len())];
            let mut bytes = dataset.bytes(file);
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
            let at = rng.random_range(0..(used + beyond).min(bytes.len()));
            let bit = rng.random_range(0..8);
            bytes[at] ^= 1 << bit;
            let copy = dataset.copy();
            copy.replace(file, Some(&bytes));
            let what = format!(
                "{class} {nth}: bit {bit} of byte {at} of {}",
                file.display()
            );
            let checked = check(&copy);
            match judge(&dataset, &copy).await {
                Ok(verdict) => {
                    if checked.code == 0 && !matches!(verdict, Verdict::Harmless) {
                        wrong.push(format!("{what}: `check` reports no error, but {verdict}"));
                    }
                    println!("{what}: {verdict}");
                    if !names_file(&verdict, file) {
                        wrong.push(format!("{what}: does not name the file: {verdict}"));
                    }
                    counts[kind(&verdict)] += 1;
                }
                Err(served) => wrong.push(format!("{what}: {served}")),
            }
        }
        println!(
            "{class}: {} refused, {} stopped, {} errors, {} harmless",
            counts[0], counts[1], counts[2], counts[3]
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// RocksDB would never return from reading this record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_record_of_a_recycled_type_is_refused() {
    let dataset = Dataset::create().await;
    let file = manifest(&dataset);
    let mut bytes = dataset.bytes(&file);
    let second = 7 + usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
    bytes[second + 6] ^= 4;
    let verdict = with(&dataset, "a record's type", &[(file, Some(bytes))]).await;
    assert_refused(&verdict, &["MANIFEST", "type of a record"]);
}

/// Runs the offline command `check` on a copy of the data directory.
fn check(copy: &DataDirCopy) -> ToolOutput {
    tool(Kind::Sternpost, &["check", &name(&copy.data_dir())])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_in_a_snapshot_is_never_restored() {
    let dataset = Dataset::create().await;
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let file = dir.path().join("snapshot.db");
    save(dataset.copy().plan().start().endpoint(), &file);
    let intact = std::fs::read(&file).expect("it was saved");
    let mut rng = StdRng::seed_from_u64(seed(SEED));
    let (from, data) = (name(&file), name(&dir.path().join("data")));
    let restore = || {
        let words = ["snapshot", "restore", &from, "--data-dir", &data];
        tool(Kind::Sternpost, &words)
    };
    for nth in 0..size(3, 100) {
        let (at, bit) = (rng.random_range(0..intact.len()), rng.random_range(0..8));
        let mut bytes = intact.clone();
        bytes[at] ^= 1 << bit;
        std::fs::write(&file, bytes).expect("it can be written");
        let output = restore();
        println!("snapshot {nth}: bit {bit} of byte {at}: {}", output.errors);
        assert_ne!(output.code, 0, "bit {bit} of byte {at} was restored");
        assert!(output.errors.contains(&from), "{}", output.errors);
        assert!(!Path::new(&data).join("member").exists());
    }
    std::fs::write(&file, intact).expect("it can be written");
    let output = restore();
    assert_eq!(output.code, 0, "{}", output.errors);
    assert_eq!(tool(Kind::Sternpost, &["check", &data]).code, 0);
}

/// The offline tools accept an intact data directory, and refuse the directory of a running member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_member_is_checked_and_defragmented() {
    let dataset = Dataset::create().await;
    let copy = dataset.copy();
    let data = name(&copy.data_dir());
    let intact = check(&copy);
    assert_eq!(intact.code, 0, "{}", intact.errors);
    let defragmented = tool(Kind::Sternpost, &["defrag", "--data-dir", &data]);
    assert_eq!(defragmented.code, 0, "{}", defragmented.errors);
    assert_eq!(check(&copy).code, 0);
    let target = copy.plan().start();
    let found = dataset.read(&target).await;
    assert_eq!(compare(&found, dataset.expected(), false), Ok(0));
    for words in [vec!["check", &data], vec!["defrag", "--data-dir", &data]] {
        let output = tool(Kind::Sternpost, &words);
        assert_eq!(output.code, 1, "{words:?}: {}", output.answer);
        let why = "is in use by another process: stop the member first";
        assert!(output.errors.contains(why), "{}", output.errors);
    }
}

/// The background check finds and logs damage in data that no request has read yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_finds_damage_before_a_client_reads_it() {
    let dataset = Dataset::create().await;
    let copy = dataset.copy();
    let tables = dataset.files("state", ".sst");
    let largest = tables.iter().max_by_key(|file| dataset.bytes(file).len());
    let largest = largest.expect("there are some");
    let mut bytes = dataset.bytes(largest);
    // Flip a bit in the first block, which isn't read at startup.
    bytes[1000] ^= 1;
    copy.replace(largest, Some(&bytes));
    let target = copy
        .plan()
        .flag("--sternpost-patrol-rate=1073741824")
        .start();
    wait::until("the damage is in the log", LOG_LIMIT, || {
        let log = target.log_text();
        let mut lines = log
            .lines()
            .filter(|line| line.contains("corrupt data on disk"));
        lines
            .any(|line| line.contains(&name(largest)))
            .then_some(())
    });
    let metrics = target.get("/metrics").body;
    assert!(
        metrics.contains("sternpost_scrub_damages_total 1\n"),
        "{metrics}"
    );
    assert_eq!(target.get("/health").status, 200);
}

/// Starts a server on a copy of the data in which `files` are replaced or deleted, and classifies
/// how the server reacts.
async fn with(dataset: &Dataset, what: &str, files: &[(PathBuf, Option<Vec<u8>>)]) -> Verdict {
    let copy = dataset.copy();
    for (file, bytes) in files {
        copy.replace(file, bytes.as_deref());
    }
    match judge(dataset, &copy).await {
        Ok(verdict) => {
            println!("{what}: {verdict}");
            verdict
        }
        Err(served) => panic!("{what}: {served}"),
    }
}

fn assert_refused(verdict: &Verdict, words: &[&str]) {
    assert!(matches!(verdict, Verdict::Refused(_)), "{verdict}");
    for word in words {
        assert!(
            verdict.line().contains(word),
            "{verdict}: does not say {word}"
        );
    }
}

fn name(file: &Path) -> String {
    file.display().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_corruption_is_distinguished_from_a_torn_tail() {
    let dataset = Dataset::create().await;
    let segments = dataset.segments();
    assert!(segments.len() > 1, "{segments:?}");
    for file in &segments {
        let bytes = dataset.bytes(file);
        let all = records(&bytes);
        let vote = all.iter().find(|record| record.kind == VOTE);
        let entries: Vec<_> = all.iter().filter(|record| record.kind == APPEND).collect();
        let middle = entries.get(entries.len() / 2).copied();
        for (what, record) in [("a vote", vote), ("an entry", middle)] {
            let Some(record) = record else { continue };
            let mut bytes = bytes.clone();
            bytes[record.offset + record.bytes - 1] ^= 4;
            let what = format!("{what} in {}", name(file));
            let verdict = with(&dataset, &what, &[(file.clone(), Some(bytes))]).await;
            let offset = format!("offset {}", record.offset);
            assert_refused(&verdict, &[&name(file), &offset, "restore this member"]);
        }
    }
    let file = segments.last().expect("there are some");
    let mut bytes = dataset.bytes(file);
    let all = records(&bytes);
    let entry = all.iter().rfind(|record| record.kind == APPEND);
    let entry = entry.expect("there are entries");
    let end = all.last().map_or(0, |record| record.offset + record.bytes);
    let half = bytes[entry.offset..entry.offset + entry.bytes / 2].to_vec();
    bytes[end..end + half.len()].copy_from_slice(&half);
    let copy = dataset.copy();
    copy.replace(file, Some(&bytes));
    let target = copy.plan().start();
    let log = target.log_text();
    let output = log
        .lines()
        .find(|line| line.contains("ignoring invalid data after the last record"));
    let output = output.expect("the torn tail is logged");
    assert!(output.contains(&name(file)), "{output}");
    assert!(
        output.contains(&format!("\"offset\":{end}")),
        "{output}: not {end}"
    );
    let found = dataset.read(&target).await;
    assert_eq!(compare(&found, dataset.expected(), false), Ok(0));
}

/// RocksDB recreates some files if they are missing. Unless the server detects the loss, it could
/// serve a store with lost files as if it were complete.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_are_missing_swapped_or_old_are_never_served() {
    let dataset = Dataset::create().await;
    let (log, tables) = (dataset.segments(), dataset.files("state", ".sst"));
    let step = size(4, 1);
    for file in log.iter().step_by(step).chain(tables.iter().step_by(step)) {
        let verdict = with(
            &dataset,
            &format!("without {}", name(file)),
            &[(file.clone(), None)],
        )
        .await;
        assert!(!matches!(verdict, Verdict::Harmless), "{file:?} is needed");
    }
    for part in ["CURRENT", "MANIFEST", "IDENTITY", "OPTIONS"] {
        let mut files = dataset.files("state", "");
        files.retain(|file| name(file).contains(part));
        let files: Vec<_> = files.into_iter().map(|file| (file, None)).collect();
        with(&dataset, &format!("without {part}"), &files).await;
    }
    for files in [&log, &tables] {
        for pair in files.windows(2).step_by(step) {
            let swapped = [
                (pair[0].clone(), Some(dataset.bytes(&pair[1]))),
                (pair[1].clone(), Some(dataset.bytes(&pair[0]))),
            ];
            let verdict = with(&dataset, &format!("swapped {pair:?}"), &swapped).await;
            assert!(!matches!(verdict, Verdict::Harmless), "{pair:?} differ");
        }
    }
    let older = dataset.older();
    for (file, bytes) in &older {
        let what = format!("{} of an earlier session", name(file));
        let verdict = with(&dataset, &what, &[(file.clone(), Some(bytes.clone()))]).await;
        if name(file).contains("wal") {
            assert_refused(&verdict, &["the log", "ends after"]);
        }
    }
    let store = older
        .into_iter()
        .filter(|(file, _)| !name(file).contains("wal"));
    let store: Vec<_> = store.map(|(file, bytes)| (file, Some(bytes))).collect();
    with(&dataset, "the manifest of an earlier session", &store).await;
}

/// Whether the last log line names the damaged file, or the manifest that lists it. Where RocksDB
/// names neither, the line must name the store.
fn names_file(verdict: &Verdict, file: &Path) -> bool {
    let line = verdict.line();
    let is_unnamed = name(file).ends_with("CURRENT") || line.contains("properties unsorted");
    matches!(verdict, Verdict::Harmless)
        || line.contains(&name(file))
        || line.contains("or in one of the files that it lists")
        || line.contains("in one of the .sst files that")
        || (is_unnamed && line.contains("/member/state"))
}

fn manifest(dataset: &Dataset) -> PathBuf {
    let mut files = dataset.files("state", "");
    files.retain(|file| file.display().to_string().contains("MANIFEST"));
    files.pop().expect("a store has one")
}

fn kind(verdict: &Verdict) -> usize {
    match verdict {
        Verdict::Refused(_) => 0,
        Verdict::Stopped(_) => 1,
        Verdict::Errors(..) => 2,
        Verdict::Harmless => 3,
    }
}
