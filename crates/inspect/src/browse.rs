//! Paginated listings of the key tree and of a key's history. The cost of a page doesn't depend on
//! the total number of keys. A listing skips all keys of a folder (a common prefix that ends in
//! `/`) with one seek, and gets the folder's key count from the counts that the store maintains.

use crate::prefix::range_of;
use bytes::Bytes;
use memchr::memmem::Finder;
use std::sync::Arc;
use sternpost_proto::{etcdserverpb::RangeRequest, sternpostpb as pb};
use sternpost_storage::{ReadError, ReadView};

const PAGE_ENTRIES: usize = 100;
const PAGE_CHANGES: usize = 20;
/// A page ends once the total size of its entries reaches this limit.
const PAGE_BYTES: usize = 1 << 20;
/// A page ends once it has read this many bytes of values to measure its keys.
const PAGE_VALUE_BYTES: u64 = 16 << 20;
/// How much a page may read to measure its folders.
const FOLDER_BUDGET: Budget = Budget {
    keys: 2000,
    bytes: 4 << 20,
};
/// How much one step of a search examines. The client cancels a search by asking for no more steps.
const SEARCH_BUDGET: Budget = Budget {
    keys: 10_000,
    bytes: 1 << 20,
};

/// A limit for reads.
struct Budget {
    keys: usize,
    bytes: usize,
}

/// Lists the keys under a prefix. Keys that have another slash after the prefix are grouped into
/// folders. `estimate` returns the size of a folder that is too large to measure.
pub fn browse(
    view: &Arc<ReadView>,
    request: &pb::BrowseRequest,
    estimate: impl Fn(&[u8]) -> Option<u64>,
) -> Result<pb::BrowseResponse, ReadError> {
    let (first, end) = range_of(&request.prefix);
    let mut page = pb::BrowseResponse {
        revision: view.revision(),
        count: view.count(&first, &end)?,
        ..Default::default()
    };
    let mut rest = RangeRequest {
        key: request.from.clone().max(first.into()),
        range_end: end.into(),
        limit: 1,
        keys_only: true,
        ..Default::default()
    };
    let (mut bytes, mut value_bytes, mut budget) = (0, 0, FOLDER_BUDGET);
    while let Some(kv) = view.range(&rest)?.kvs.pop() {
        if page.entries.len() == PAGE_ENTRIES
            || bytes >= PAGE_BYTES
            || value_bytes >= PAGE_VALUE_BYTES
        {
            page.next = kv.key;
            break;
        }
        let mut entry = pb::BrowseEntry::default();
        let slash = (request.prefix.len()..kv.key.len()).find(|at| kv.key[*at] == b'/');
        entry.key = Bytes::copy_from_slice(&kv.key[..slash.map_or(kv.key.len(), |at| at + 1)]);
        if slash.is_some() {
            rest.key = range_of(&entry.key).1.into();
            entry.count = view.count(&entry.key, &rest.key)?;
            let measured = measure(view, &entry, &mut budget)?;
            entry.is_estimate = measured.is_none();
            entry.bytes = measured.or_else(|| estimate(&entry.key)).unwrap_or(0);
        } else {
            rest.key = [&kv.key[..], b"\0"].concat().into();
            entry.mod_revision = kv.mod_revision;
            let current = view.last_change(&kv.key, view.revision())?;
            entry.bytes = current.map_or(0, |it| it.value.len() as u64);
            value_bytes += entry.bytes;
        }
        bytes += entry.key.len();
        page.entries.push(entry);
    }
    Ok(page)
}

/// The size of a folder's keys and values; `None` if reading them exceeds the budget.
fn measure(
    view: &Arc<ReadView>,
    folder: &pb::BrowseEntry,
    budget: &mut Budget,
) -> Result<Option<u64>, ReadError> {
    if folder.count as usize > budget.keys || budget.bytes == 0 {
        return Ok(None);
    }
    let mut cursor = view.cursor(&RangeRequest {
        key: folder.key.clone(),
        range_end: range_of(&folder.key).1.into(),
        ..Default::default()
    })?;
    let kvs = cursor.next_chunk(budget.keys, budget.bytes)?;
    let bytes: usize = kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
    budget.keys = budget.keys.saturating_sub(kvs.len());
    budget.bytes = budget.bytes.saturating_sub(bytes);
    Ok(cursor.is_finished().then_some(bytes as u64))
}

/// Examines the next keys under a prefix, and returns those that contain the text.
pub fn search(
    view: &Arc<ReadView>,
    request: &pb::SearchRequest,
) -> Result<pb::SearchResponse, ReadError> {
    let (first, end) = range_of(&request.prefix);
    let mut step = pb::SearchResponse {
        count: view.count(&first, &end)?,
        ..Default::default()
    };
    let mut cursor = view.cursor(&RangeRequest {
        key: request.from.clone().max(first.into()),
        range_end: end.into(),
        keys_only: true,
        ..Default::default()
    })?;
    let text = request.text.to_ascii_lowercase();
    let finder = Finder::new(&text);
    let kvs = cursor.next_chunk(SEARCH_BUDGET.keys, SEARCH_BUDGET.bytes)?;
    for kv in &kvs {
        if step.keys.len() == PAGE_ENTRIES {
            step.next = kv.key.clone();
            return Ok(step);
        }
        step.examined += 1;
        if finder.find(&kv.key.to_ascii_lowercase()).is_some() {
            step.keys.push(kv.key.clone());
        }
    }
    if let Some(last) = kvs.last().filter(|_| !cursor.is_finished()) {
        step.next = [&last.key[..], b"\0"].concat().into();
    }
    Ok(step)
}

/// The changes of a key, including those from before it was deleted and recreated.
pub fn history(
    view: &ReadView,
    request: &pb::HistoryRequest,
) -> Result<pb::HistoryResponse, ReadError> {
    let mut page = pb::HistoryResponse::default();
    let mut revision = if request.before > 0 {
        request.before - 1
    } else {
        view.revision()
    };
    let mut bytes = 0;
    while let Some(change) = view.last_change(&request.key, revision)? {
        page.more = page.changes.len() == PAGE_CHANGES || bytes >= PAGE_BYTES;
        if page.more {
            break;
        }
        revision = change.mod_revision - 1;
        bytes += change.key.len() + change.value.len();
        page.changes.push(change);
    }
    Ok(page)
}
