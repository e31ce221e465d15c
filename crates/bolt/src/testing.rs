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
