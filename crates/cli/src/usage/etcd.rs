//! Counts the keys of an etcd member by reading them in pages.

use crate::remote::{Endpoint, RemoteError};
use sternpost_inspect::{KeyTally, range_of};
use sternpost_proto::{etcdserverpb::RangeRequest, sternpostpb::UsageResponse};

/// etcd builds a whole page in memory, so the number of keys follows the size of the last page.
const PAGE_BYTES: u64 = 4 << 20;
const FIRST_PAGE_KEYS: i64 = 16;
/// Limits a page at which small values give way to large ones.
const PAGE_KEYS_MAX: i64 = 1000;

/// Counts the keys with a prefix at one revision. Needs no quorum.
pub async fn count(endpoint: &Endpoint<'_>, prefix: &[u8]) -> Result<UsageResponse, RemoteError> {
    let (first, end) = range_of(prefix);
    let mut request = RangeRequest {
        key: first.clone().into(),
        range_end: end.into(),
        limit: FIRST_PAGE_KEYS,
        serializable: true,
        ..RangeRequest::default()
    };
    let mut tally = KeyTally::default();
    loop {
        let page = match endpoint.range(request.clone()).await {
            Err(RemoteError::Failed(why)) if why.contains("compacted") && request.revision != 0 => {
                eprintln!(
                    "etcd has compacted revision {}: counting the rest at its newest revision",
                    request.revision
                );
                request.revision = 0;
                continue;
            }
            // The page may have been too large or too slow.
            Err(RemoteError::Failed(_)) if request.limit > 1 => {
                request.limit = 1;
                continue;
            }
            page => page?,
        };
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        let mut page_bytes = 1;
        for kv in &page.kvs {
            let bytes = (kv.key.len() + kv.value.len()) as u64;
            tally.add(&kv.key, bytes);
            page_bytes += bytes;
        }
        let fitting = (page.kvs.len() as u64 * PAGE_BYTES / page_bytes) as i64;
        request.limit = fitting.min(2 * request.limit).clamp(1, PAGE_KEYS_MAX);
        if let Some(last) = page.kvs.last().filter(|_| page.more) {
            request.key = [&last.key[..], b"\0"].concat().into();
        } else if let Some(usage) = tally.end_pass() {
            return Ok(UsageResponse {
                revision: request.revision,
                ..usage
            });
        } else {
            (request.key, request.limit) = (first.clone().into(), FIRST_PAGE_KEYS);
        }
    }
}
