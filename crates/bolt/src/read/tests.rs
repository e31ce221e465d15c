//! Files survive a round trip. A damaged file may cause an error or return wrong rows, but never
//! causes a panic.

use super::*;
use crate::error::Error;
use crate::write::{Layout, Writer};
use proptest::{collection, prelude::*, sample::Index};
use std::collections::BTreeMap;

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
            let place = match structure {
                // Damages page headers and the first elements.
                true => place.index(file.len() / 4096) * 4096 + usize::from(byte % 80),
                false => place.index(file.len()),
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
