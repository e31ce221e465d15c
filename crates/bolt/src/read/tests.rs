//! Files survive a round trip. A damaged file may cause an error or return wrong rows, but never
//! causes a panic.

use super::*;
use crate::error::Error;
use crate::format::{BRANCH, LEAF, META_BYTES, Meta, PageHeader};
use crate::write::{Layout, Writer};
use proptest::{collection, prelude::*, sample::Index};
use std::{collections::BTreeMap, fs, io};

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;
type Buckets = BTreeMap<Vec<u8>, Rows>;

fn pass(mut writer: Writer, buckets: &Buckets) -> (Layout, Vec<u8>) {
    let mut file = Vec::new();
    for (name, rows) in buckets {
        writer.bucket(name).unwrap();
        for (key, value) in rows {
            writer.put(key, value).unwrap();
            file.extend(writer.take());
        }
    }
    let layout = writer.finish().unwrap();
    file.extend(writer.take());
    (layout, file)
}

fn written(buckets: &Buckets) -> Vec<u8> {
    let (layout, nothing) = pass(Writer::measuring(), buckets);
    assert!(nothing.is_empty());
    let (_, file) = pass(Writer::writing(layout), buckets);
    assert_eq!(file.len() as u64, layout.bytes());
    file
}

fn read(file: Vec<u8>) -> Result<Buckets, Error> {
    let bytes = file.len() as u64;
    let reader = Reader::open(file, bytes)?;
    let mut found = Buckets::new();
    let mut buckets = reader.buckets()?;
    while let Some(row) = buckets.next()? {
        let mut rows = Rows::new();
        if let Value::Bucket(bucket) = row.value {
            let mut cursor = reader.rows(&bucket)?;
            while let Some(row) = cursor.next()? {
                if let Value::Bytes(value) = row.value {
                    rows.insert(row.key.to_vec(), value.to_vec());
                }
            }
        }
        found.insert(row.key.to_vec(), rows);
    }
    Ok(found)
}

fn numbered(count: u32, value_bytes: usize) -> Rows {
    let row = |number: u32| (number.to_be_bytes().to_vec(), vec![7; value_bytes]);
    (0..count).map(row).collect()
}

fn any_buckets() -> impl Strategy<Value = Buckets> {
    let key = || collection::vec(any::<u8>(), 1..40);
    let value = prop_oneof![
        20 => collection::vec(any::<u8>(), 0..300),
        1 => (0usize..200_000).prop_map(|bytes| vec![1; bytes]),
    ];
    let rows = collection::btree_map(key(), value, 0..300);
    collection::btree_map(key(), rows, 0..5)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn files_round_trip(buckets in any_buckets()) {
        prop_assert_eq!(read(written(&buckets)).unwrap(), buckets);
    }

    #[test]
    fn damage_never_panics(
        buckets in any_buckets(),
        damage in collection::vec((any::<Index>(), any::<u8>()), 1..8),
        structure in any::<bool>(),
        cut in proptest::option::of(any::<Index>()),
    ) {
        let mut file = written(&buckets);
        for (place, byte) in damage {
            let place = if structure {
// Damages page headers and the first elements.
place.index(file.len() / 4096) * 4096 + usize::from(byte % 80)
} else {
place.index(file.len())
};
            file[place] ^= byte.max(1);
        }
        if let Some(cut) = cut {
            file.truncate(cut.index(file.len()));
        }
        // Any result is fine, as long as the reader returns.
        let _ = read(file);
    }
}

#[test]
fn trees_with_several_levels_round_trip() {
    // Three levels of branches: a leaf takes 64 KiB of rows, a branch about 200 leaves.
    let long_keys: Rows = (0u32..60)
        .map(|number| {
            let mut key = number.to_be_bytes().to_vec();
            key.resize(30_000, b'k');
            (key, vec![1; 40_000])
        })
        .collect();
    let buckets = Buckets::from([
        (b"empty".to_vec(), Rows::new()),
        (b"large".to_vec(), numbered(3, 3_000_000)),
        (b"long keys".to_vec(), long_keys),
        (b"many".to_vec(), numbered(200_000, 20)),
    ]);
    let found = read(written(&buckets)).unwrap();
    assert!(found == buckets);
}

#[test]
fn a_page_that_points_to_itself_ends_the_iteration() {
    let file = written(&Buckets::from([(b"b".to_vec(), numbered(20_000, 20))]));
    let is_branch = |page: &u64| {
        let head = &file[*page as usize * 4096..][..10];
        head[..8] == page.to_le_bytes() && head[8..] == [1, 0]
    };
    let branch = (3..file.len() as u64 / 4096).find(is_branch).unwrap();
    let mut damaged = file.clone();
    let child = branch as usize * 4096 + 16 + 8;
    damaged[child..child + 8].copy_from_slice(&branch.to_le_bytes());
    let refused = read(damaged).unwrap_err();
    assert!(matches!(refused, Error::Damaged { page, .. } if page == branch));
}

#[test]
fn damaged_meta_page_falls_back_to_the_older_one() {
    let buckets = Buckets::from([(b"b".to_vec(), numbered(10, 20))]);
    for page in [0, 1] {
        let mut file = written(&buckets);
        file[page * 4096 + 40] ^= 1;
        assert_eq!(read(file).unwrap(), buckets);
    }
    let mut file = written(&buckets);
    file[40] ^= 1;
    file[4096 + 40] ^= 1;
    assert!(matches!(read(file), Err(Error::NotBbolt(_))));
    assert!(matches!(read(vec![0; 100]), Err(Error::NotBbolt(_))));
}

#[test]
fn inline_buckets_are_read() {
    // bbolt stores small buckets inline: a leaf without a page.
    let leaf = {
        let file = written(&Buckets::from([(b"x".to_vec(), numbered(2, 5))]));
        file[3 * 4096..3 * 4096 + 16 + 2 * 16 + 2 * (4 + 5)].to_vec()
    };
    let mut value = vec![0; 16];
    value.extend(&leaf);
    let inline = Buckets::from([(b"top".to_vec(), Rows::from([(b"k".to_vec(), value)]))]);
    let mut file = written(&inline);
    // Turns the row `k` into a bucket.
    file[3 * 4096 + 16] = 1;
    let bytes = file.len() as u64;
    let reader = Reader::open(file, bytes).unwrap();
    let top = reader.bucket(b"top").unwrap().unwrap();
    let mut rows = reader.rows(&top).unwrap();
    let Value::Bucket(bucket) = rows.next().unwrap().unwrap().value else {
        panic!("no bucket");
    };
    let mut found = reader.rows(&bucket).unwrap();
    for number in 0..2u32 {
        let row = found.next().unwrap().unwrap();
        assert_eq!(row.key, number.to_be_bytes());
        assert_eq!(row.value, Value::Bytes(&[7; 5]));
    }
    assert_eq!(found.next().unwrap(), None);
    assert_eq!(reader.bucket(b"other").unwrap(), None);
}

#[test]
fn rows_out_of_order_are_refused() {
    let mut writer = Writer::measuring();
    writer.bucket(b"b").unwrap();
    writer.put(b"k", b"").unwrap();
    assert!(matches!(writer.put(b"k", b""), Err(Error::Order)));
    assert!(matches!(writer.put(b"", b""), Err(Error::Length)));
    writer.bucket(b"a").unwrap();
    assert!(matches!(writer.finish(), Err(Error::Order)));
}

#[test]
fn different_rows_in_the_second_pass_are_detected() {
    let buckets = Buckets::from([(b"b".to_vec(), numbered(2, 20))]);
    let (layout, _) = pass(Writer::measuring(), &buckets);
    let mut writer = Writer::writing(layout);
    writer.bucket(b"b").unwrap();
    for (key, value) in numbered(3, 70_000) {
        writer.put(&key, &value).unwrap();
    }
    assert!(matches!(writer.finish(), Err(Error::PassMismatch)));
}

/// One bucket with one row. In the file, page 3 is the bucket's leaf and page 4 is the root.
fn one_row() -> Buckets {
    Buckets::from([(b"b".to_vec(), numbered(1, 20))])
}

fn change_meta(file: &mut [u8], page: usize, change: impl FnOnce(&mut Meta)) {
    let bytes = &mut file[page * 4096..][..META_BYTES];
    let mut meta = Meta::decode(bytes).unwrap();
    change(&mut meta);
    bytes.copy_from_slice(&meta.encode(page as u64));
}

fn change_header(node: &mut [u8], change: impl FnOnce(&mut PageHeader)) {
    let mut head = PageHeader::decode(node).unwrap();
    change(&mut head);
    node[..16].copy_from_slice(&head.encode());
}

fn refusal(file: Vec<u8>) -> String {
    read(file).unwrap_err().to_string()
}

const FOREIGN: &str = "not a bbolt file, or both meta pages are damaged";

#[test]
fn the_meta_page_with_the_higher_transaction_id_is_used() {
    // The first meta page has transaction ID 2. It wins a tie, as in bbolt.
    for (transaction, pages) in [(1, 5), (2, 5), (3, 6)] {
        let mut file = written(&one_row());
        file.resize(7 * 4096, 0);
        change_meta(&mut file, 1, |meta| {
            meta.transaction = transaction;
            meta.pages = 6;
        });
        let reader = Reader::open(file, 7 * 4096).unwrap();
        assert_eq!(reader.bytes(), pages * 4096, "transaction {transaction}");
    }
}

#[test]
fn only_powers_of_two_from_1_kib_to_32_mib_are_page_sizes() {
    let open = |page_bytes| {
        let mut file = written(&one_row());
        file.truncate(4096);
        change_meta(&mut file, 0, |meta| {
            meta.page_bytes = page_bytes;
            meta.pages = 0;
        });
        Reader::open(file, 4096).map(drop)
    };
    for page_bytes in [1 << 10, 1 << 25] {
        open(page_bytes).unwrap();
    }
    for page_bytes in [0, 1 << 9, 3000, 1 << 26] {
        assert_eq!(open(page_bytes).unwrap_err().to_string(), FOREIGN);
    }
}

#[test]
fn a_truncated_file_is_refused_with_its_page_count() {
    let file = written(&one_row());
    for (bytes, expected) in [
        (file.len() - 1, "truncated bbolt file: 4 of 5 pages"),
        (META_BYTES, "truncated bbolt file: 0 of 5 pages"),
        (META_BYTES - 1, FOREIGN),
    ] {
        assert_eq!(refusal(file[..bytes].to_vec()), expected);
    }
}

#[test]
fn a_node_must_lie_between_the_meta_pages_and_the_end_of_the_database() {
    let with_root_on = |root: u64| {
        let mut file = written(&one_row());
        file.extend_from_within(4 * 4096..);
        if root >= 2 {
            let at = root as usize * 4096;
            file.copy_within(5 * 4096.., at);
            change_header(&mut file[at..], |head| head.page = root);
        }
        change_meta(&mut file, 0, |meta| meta.root = root);
        file
    };
    assert_eq!(read(with_root_on(2)).unwrap(), one_row());
    for root in [0, 1, 5] {
        let expected = format!("page {root} is damaged: page number out of range");
        assert_eq!(refusal(with_root_on(root)), expected);
    }
}

#[test]
fn a_node_may_have_one_spare_overflow_page_inside_the_database() {
    let with_overflow = |overflow, pages| {
        let mut file = written(&one_row());
        file.resize(7 * 4096, 0);
        change_meta(&mut file, 0, |meta| meta.pages = pages);
        change_header(&mut file[4 * 4096..], |head| head.overflow = overflow);
        file
    };
    assert_eq!(read(with_overflow(1, 6)).unwrap(), one_row());
    assert_eq!(
        refusal(with_overflow(1, 5)),
        "page 4 is damaged: overflow pages beyond the end of the file"
    );
    assert_eq!(
        refusal(with_overflow(2, 7)),
        "page 4 is damaged: number of overflow pages does not match the elements"
    );
}

#[test]
fn elements_must_fit_into_their_node() {
    // 255 elements fit into a page, but leave no room for a key.
    for (count, detail) in [
        (255, "number of overflow pages does not match the elements"),
        (256, "too many elements for the page"),
    ] {
        let mut file = written(&one_row());
        change_header(&mut file[3 * 4096..], |head| head.count = count);
        assert_eq!(refusal(file), format!("page 3 is damaged: {detail}"));
    }
}

#[test]
fn an_inline_bucket_must_be_a_leaf_with_all_its_elements() {
    let open = |kind, count, element_bytes: usize| {
        let mut value = vec![0; 16 + 16 + element_bytes];
        change_header(&mut value[16..], |head| {
            head.kind = kind;
            head.count = count;
        });
        let rows = Rows::from([(b"k".to_vec(), value)]);
        let mut file = written(&Buckets::from([(b"b".to_vec(), rows)]));
        // Turns the row `k` into a bucket, and its leaf into the root.
        file[3 * 4096 + 16] = 1;
        change_meta(&mut file, 0, |meta| meta.root = 3);
        read(file)
    };
    // An empty inline bucket is only a header.
    let empty = Buckets::from([(b"k".to_vec(), Rows::new())]);
    assert_eq!(open(LEAF, 0, 0).unwrap(), empty);
    for (kind, count, element_bytes) in [(BRANCH, 0, 0), (LEAF, 3, 47)] {
        assert_eq!(
            open(kind, count, element_bytes).unwrap_err().to_string(),
            "page 3 is damaged: inline bucket without a leaf"
        );
    }
}

#[test]
fn a_file_on_disk_is_read_at_an_offset_and_not_beyond_its_end() {
    let path = "corpus/file/inline_bucket";
    let (file, content) = (fs::File::open(path).unwrap(), fs::read(path).unwrap());
    let mut part = vec![0; content.len() - 8];
    file.read_at(8, &mut part).unwrap();
    assert_eq!(part, content[8..]);
    let refused = file.read_at(9, &mut part).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::UnexpectedEof);
}
