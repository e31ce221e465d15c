//! The limits of the writer, and the parts of a file that bbolt uses and the reader ignores.

use super::*;
use crate::format::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, LEAF, PageHeader, u32_at};

/// Ascending rows with the given lengths.
fn rows(count: u8, key_bytes: usize, value_bytes: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let row = |byte| (vec![byte; key_bytes], vec![7; value_bytes]);
    (b'a'..b'a' + count).map(row).collect()
}

/// Writes one bucket and returns the header and the bytes of each node of type `kind`.
fn nodes(rows: &[(Vec<u8>, Vec<u8>)], kind: u16) -> Vec<(PageHeader, Vec<u8>)> {
    let pass = |mut writer: Writer| {
        writer.bucket(b"b").unwrap();
        for (key, value) in rows {
            writer.put(key, value).unwrap();
        }
        (writer.finish().unwrap(), writer.take())
    };
    let (layout, _) = pass(Writer::measuring());
    let (_, file) = pass(Writer::writing(layout));
    let (mut rest, mut found) = (file.as_slice(), Vec::new());
    while !rest.is_empty() {
        let head = PageHeader::decode(rest).unwrap();
        let (node, after) = rest.split_at((head.overflow as usize + 1) * PAGE_BYTES);
        if head.kind == kind {
            found.push((head, node.to_vec()));
        }
        rest = after;
    }
    found
}

fn first_node(rows: &[(Vec<u8>, Vec<u8>)], kind: u16) -> (PageHeader, Vec<u8>) {
    nodes(rows, kind).remove(0)
}

#[test]
fn a_leaf_is_split_when_it_would_exceed_sixteen_pages() {
    // The header and three rows take exactly 64 KiB.
    let mut rows = rows(6, 4, 21_820);
    let (leaf, _) = first_node(&rows, LEAF);
    assert_eq!((leaf.count, leaf.overflow), (3, 15));
    rows[2].1.push(7);
    assert_eq!(first_node(&rows, LEAF).0.count, 2);
}

#[test]
fn a_branch_is_split_when_it_would_exceed_one_page() {
    // Each leaf has two rows. The header and the keys of four leaves take exactly one page.
    let mut rows = rows(8, 1004, 30_000);
    let (branch, _) = first_node(&rows, BRANCH);
    assert_eq!((branch.count, branch.overflow), (4, 0));
    rows[6].0.push(0);
    assert_eq!(first_node(&rows, BRANCH).0.count, 2);
}

/// bbolt panics if a deletion makes it rebalance the only child of a branch.
#[test]
fn every_branch_has_at_least_two_children() {
    for key_bytes in [1004, 5000] {
        for leaves in 2..40 {
            for (branch, _) in nodes(&rows(2 * leaves, key_bytes, 25_000), BRANCH) {
                assert!(branch.count >= 2, "{leaves} leaves, keys of {key_bytes}");
            }
        }
    }
}

#[test]
fn a_branch_contains_the_first_key_of_each_child() {
    // bbolt searches by these keys. Each leaf has two rows.
    let (head, branch) = first_node(&rows(6, 2, 30_000), BRANCH);
    let key = |element| {
        let element = &branch[HEADER_BYTES + element * ELEMENT_BYTES..];
        let [offset, bytes] = [0, 4].map(|at| u32_at(element, at).unwrap() as usize);
        &element[offset..][..bytes]
    };
    let keys: Vec<_> = (0..usize::from(head.count)).map(key).collect();
    assert_eq!(keys, [b"aa", b"cc", b"ee"]);
}

#[test]
fn keys_and_values_longer_than_bbolt_accepts_are_refused() {
    let mut writer = Writer::measuring();
    writer.bucket(b"b").unwrap();
    let key = vec![b'k'; 32_769];
    assert!(matches!(writer.put(&key, b""), Err(Error::Length)));
    writer.put(&key[1..], b"").unwrap();

    // The key is out of order, so the writer never copies the value, and the zeroed allocation
    // stays untouched. `Error::Order` shows that the length was accepted.
    let value = vec![0; 2_147_483_647];
    assert!(matches!(writer.put(b"a", &value), Err(Error::Length)));
    assert!(matches!(writer.put(b"a", &value[1..]), Err(Error::Order)));
}

#[test]
fn ready_counts_the_bytes_that_have_not_been_taken() {
    let mut measuring = Writer::measuring();
    let layout = measuring.finish().unwrap();
    assert_eq!(measuring.ready(), 0);

    let mut writer = Writer::writing(layout);
    writer.finish().unwrap();
    assert_eq!(writer.ready() as u64, layout.bytes());
    assert_eq!(writer.take().len() as u64, layout.bytes());
    assert_eq!(writer.ready(), 0);
}
