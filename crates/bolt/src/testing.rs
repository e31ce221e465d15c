//! Fuzz target: reads arbitrary bytes as a bbolt file.

use crate::{
    format::{META_BYTES, Meta, PageHeader},
    read::{Cursor, Reader, Value},
};

/// The smallest page size, so that a short input contains many pages.
const PAGE_BYTES: usize = 1 << 10;
/// Levels of nested buckets that are read.
const DEPTH_MAX: usize = 1;

/// Reads `data` as it is, and then as the pages after a valid meta page, with
/// corrected page numbers. Checks that iteration ends and that keys are
/// strictly ascending.
pub fn fuzz_file(data: &[u8]) {
    walk(data.to_vec());
    let mut file = vec![0; 2 * PAGE_BYTES];
    file.extend_from_slice(data);
    file.resize(file.len().next_multiple_of(PAGE_BYTES), 0);
    let pages = file.len() / PAGE_BYTES;
    for number in 2..pages {
        let page = &mut file[number * PAGE_BYTES..];
        if let Some(head) = PageHeader::decode(page) {
            let page_number = number as u64;
            let head = PageHeader {
                page: page_number,
                ..head
            };
            let head = head.encode();
            page[..head.len()].copy_from_slice(&head);
        }
    }
    let meta = Meta {
        page_bytes: PAGE_BYTES as u32,
        root: 2,
        freelist: 0,
        pages: pages as u64,
        transaction: 1,
    };
    file[..META_BYTES].copy_from_slice(&meta.encode(0));
    walk(file);
}

fn walk(file: Vec<u8>) {
    let bytes = file.len() as u64;
    if let Ok(reader) = Reader::open(file, bytes)
        && let Ok(buckets) = reader.buckets()
    {
        rows(&reader, buckets, DEPTH_MAX);
    }
}

fn rows(reader: &Reader, mut cursor: Cursor<'_>, depth: usize) {
    let mut last = Vec::new();
    // An error ends the iteration, too.
    while let Ok(Some(row)) = cursor.next() {
        assert!(row.key > last.as_slice(), "keys rise");
        last = row.key.to_vec();
        if let Value::Bucket(bucket) = row.value
            && depth > 0
            && let Ok(inner) = reader.rows(&bucket)
        {
            rows(reader, inner, depth - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        format::{IS_BUCKET, LEAF},
        read::ReadAt,
    };
    use std::{
        io,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
    };

    /// A file that counts its reads.
    struct CountingSource(Vec<u8>, Arc<AtomicUsize>);

    impl ReadAt for CountingSource {
        fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
            if !into.is_empty() {
                self.1.fetch_add(1, Ordering::Relaxed);
            }
            self.0.read_at(offset, into)
        }
    }

    /// A leaf for page 2. Its only row is a bucket whose root is page 2 again.
    fn bucket_that_contains_itself() -> Vec<u8> {
        let head = PageHeader {
            page: 2,
            kind: LEAF,
            count: 1,
            overflow: 0,
        };
        let mut leaf = head.encode().to_vec();
        leaf.extend([IS_BUCKET, 16, 1, 16].map(u32::to_le_bytes).concat());
        leaf.push(b'k');
        leaf.extend([2, 0].map(u64::to_le_bytes).concat());
        leaf
    }

    #[test]
    fn the_fuzz_target_returns_for_empty_input_and_for_a_bucket_cycle() {
        fuzz_file(&[]);
        fuzz_file(&bucket_that_contains_itself());
    }

    #[test]
    fn nested_buckets_are_read_down_to_the_given_depth() {
        let meta = Meta {
            page_bytes: PAGE_BYTES as u32,
            root: 2,
            freelist: 0,
            pages: 3,
            transaction: 1,
        };
        let mut file = meta.encode(0).to_vec();
        file.resize(2 * PAGE_BYTES, 0);
        file.extend(bucket_that_contains_itself());
        file.resize(3 * PAGE_BYTES, 0);
        let (bytes, reads) = (file.len() as u64, Arc::new(AtomicUsize::new(0)));
        let reader = Reader::open(CountingSource(file, reads.clone()), bytes).unwrap();
        for depth in 0..3 {
            let buckets = reader.buckets().unwrap();
            reads.store(0, Ordering::Relaxed);
            rows(&reader, buckets, depth);
            assert_eq!(reads.load(Ordering::Relaxed), depth);
        }
    }
}
