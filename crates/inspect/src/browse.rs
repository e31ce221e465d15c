//! Paginated listings of the key tree and of a key's history. The cost of a page doesn't depend on
//! the total number of keys. A listing skips all keys of a folder (a common prefix that ends in
//! `/`) with one seek, and gets the folder's key count from the counts that the store maintains.

use crate::prefix::range_of;
use bytes::Bytes;
use sternpost_proto::{etcdserverpb::RangeRequest, sternpostpb as pb};
use sternpost_storage::{ReadError, ReadView};

const PAGE_ENTRIES: usize = 100;
const PAGE_CHANGES: usize = 20;
/// A page ends once the total size of its entries reaches this limit.
const PAGE_BYTES: usize = 1 << 20;

/// Lists the keys under a prefix. Keys that have another slash after the prefix are grouped into
/// folders.
pub fn browse(
    view: &ReadView,
    request: &pb::BrowseRequest,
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
    let mut bytes = 0;
    while let Some(kv) = view.range(&rest)?.kvs.pop() {
        if page.entries.len() == PAGE_ENTRIES || bytes >= PAGE_BYTES {
            page.next = kv.key;
            break;
        }
        let mut entry = pb::BrowseEntry::default();
        let slash = (request.prefix.len()..kv.key.len()).find(|at| kv.key[*at] == b'/');
        entry.key = Bytes::copy_from_slice(&kv.key[..slash.map_or(kv.key.len(), |at| at + 1)]);
        if slash.is_some() {
            rest.key = range_of(&entry.key).1.into();
            entry.count = view.count(&entry.key, &rest.key)?;
        } else {
            rest.key = [&kv.key[..], b"\0"].concat().into();
            entry.mod_revision = kv.mod_revision;
        }
        bytes += entry.key.len();
        page.entries.push(entry);
    }
    Ok(page)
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
