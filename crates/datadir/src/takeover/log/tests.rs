//! Logs in etcd's format: complete, truncated and damaged.

use super::{testing::Log, *};
use tempfile::TempDir;

/// The number of zeros at the end of a test file. etcd preallocates more.
const RESERVED: usize = 16 << 10;

fn begin() -> Log {
    let mut log = Log::default();
    log.add(kind::CHECKSUM, &HardState::default());
    let metadata = Metadata {
        node_id: 7,
        cluster_id: 9,
    };
    log.add(kind::METADATA, &metadata);
    log.snapshot(0, 0);
    log
}

/// Entries 1 to `last`. Each one is committed after the next one was written.
fn log(last: u64) -> Log {
    let mut log = begin();
    for index in 1..=last {
        log.entry(2, index, 40 * index as usize);
        log.state(index.saturating_sub(1));
    }
    log
}

fn reserved(log: &Log) -> Vec<u8> {
    [&log.bytes[..], &[0; RESERVED]].concat()
}

fn open(bytes: &[u8]) -> anyhow::Result<(EtcdLog, TempDir)> {
    let dir = tempfile::tempdir().unwrap();
    let name = "0000000000000000-0000000000000000.wal";
    fs::write(dir.path().join(name), bytes).unwrap();
    EtcdLog::read(dir.path(), 0, 0, &mut |_| {}).map(|log| (log, dir))
}

/// The hard state and the entries that have not been superseded.
fn read(bytes: &[u8]) -> anyhow::Result<(HardState, Vec<Entry>)> {
    let (log, _dir) = open(bytes)?;
    let entries = log
        .positions
        .from(0)
        .map(|(_, position)| log.entry(position));
    Ok((log.state, entries.collect::<Result<_, _>>()?))
}

fn indexes(bytes: &[u8]) -> anyhow::Result<Vec<u64>> {
    read(bytes).map(|(_, entries)| entries.iter().map(|entry| entry.index).collect())
}

#[test]
fn a_log_ends_with_its_last_record() {
    let log = log(9);
    for bytes in [log.bytes.clone(), reserved(&log)] {
        assert_eq!(indexes(&bytes).unwrap(), Vec::from_iter(1..=9));
    }
    assert!(read(&[]).is_err());
    let (found, _dir) = open(&log.bytes).unwrap();
    assert_eq!(
        (found.identity.member_id, found.identity.cluster_id),
        (7, 9)
    );
    assert!(found.begins == 0 && found.received.is_none());
}

/// With any single bit flipped, the log is either read as it was written, or rejected.
#[test]
fn a_flipped_bit_is_refused() {
    let log = log(5);
    let whole = reserved(&log);
    let right = read(&whole).unwrap();
    let mut refused = 0;
    for bit in 0..log.bytes.len() * 8 {
        let mut bytes = whole.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        match read(&bytes) {
            Err(why) => {
                assert!(
                    why.to_string().starts_with('/'),
                    "the error names no file: {why}"
                );
                refused += 1;
            }
            Ok(found) => assert!(found == right, "bit {bit}: {:?}", found.0),
        }
    }
    assert!(refused > log.bytes.len() * 7, "{refused}");
}

/// A sector that a crash left unwritten counts as the end of the log only if it belongs to the last
/// write.
#[test]
fn only_the_last_write_may_be_torn() {
    let mut log = log(5);
    let (committed, at) = (log.bytes.len(), log.offsets.len());
    log.entry(2, 6, 3000);
    log.entry(2, 7, 3000);
    log.state(5);
    let lost = |log: &Log, sector: usize| {
        let mut bytes = reserved(log);
        bytes[sector * 512..][..512].fill(0);
        indexes(&bytes)
    };
    let first = committed / 512 + 1;
    assert_eq!(lost(&log, first).unwrap(), Vec::from_iter(1..=5));
    let second = log.offsets[at + 1] / 512 + 1;
    assert_eq!(lost(&log, second).unwrap(), Vec::from_iter(1..=6));
    // Append records showing that the entries were committed. A lost sector in those entries is
    // then damage, not a torn write.
    log.entry(2, 8, 10);
    log.state(7);
    for sector in [first, second] {
        assert!(
            lost(&log, sector)
                .unwrap_err()
                .to_string()
                .contains("is damaged")
        );
    }
    // A file that ends in the middle of a record was truncated. The partial record is dropped.
    let end = log.offsets[at] + 100;
    assert_eq!(indexes(&log.bytes[..end]).unwrap(), Vec::from_iter(1..=5));
}

/// A snapshot from another member takes effect once its index is committed.
#[test]
fn received_snapshot_supersedes_earlier_entries() {
    let mut log = log(5);
    log.snapshot(2, 9);
    let (found, _dir) = open(&log.bytes).unwrap();
    assert_eq!((found.positions.last(), found.received), (5, None));
    log.state(9);
    let (found, _dir) = open(&log.bytes).unwrap();
    let received = LogMark { term: 2, index: 9 };
    assert_eq!(
        (found.positions.last(), found.received),
        (9, Some(received))
    );
    log.entry(2, 10, 5);
    assert_eq!(indexes(&log.bytes).unwrap(), vec![10]);
    // A snapshot that the member took itself covers only entries in its log, and changes nothing.
    log.snapshot(2, 10);
    log.state(10);
    let (found, _dir) = open(&log.bytes).unwrap();
    assert_eq!(
        (found.positions.last(), found.received),
        (10, Some(received))
    );
    log.entry(2, 12, 5);
    assert!(
        read(&log.bytes)
            .unwrap_err()
            .to_string()
            .contains("entry 12 follows entry 10")
    );
}
