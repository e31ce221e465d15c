//! Fuzzes the receiver of snapshots.

use super::{
    incoming::{IncomingState, ProgressSender},
    receive::Announced,
};
use crate::state::Sessions;
use bytes::Buf as _;
use futures_util::FutureExt as _;
use prost::Message as _;
use sternpost_proto::internal::{SnapshotUpload, snapshot_upload::Part};
use tempfile::TempDir;
use tokio::sync::mpsc;

/// The input is a sequence of messages, each with a two-byte length prefix: an offer, then file
/// chunks. The receiver must write nothing outside its directory.
pub fn fuzz_snapshot_stream(data: &[u8]) {
    let mut rest = data;
    let mut next = || {
        let length = usize::from(rest.try_get_u16_le().ok()?).min(rest.len());
        let message = SnapshotUpload::decode(&rest[..length]);
        rest.advance(length);
        message.ok()?.part
    };
    let Some(Part::Offer(offer)) = next() else {
        return;
    };
    let from = offer.vote.as_ref().map_or(0, |vote| vote.node_id);
    let Ok(announced) = Announced::read(offer, from) else {
        return;
    };
    let place = TempDir::new().expect("a temporary directory");
    let (slot, _) = Sessions::default()
        .begin()
        .now_or_never()
        .expect("the slot is free");
    let (progress, _steps) = mpsc::channel(1);
    let working = ProgressSender { progress, bytes: 0 };
    let dir = place.path().join("incoming");
    if let Ok(mut incoming) = IncomingState::open(dir, slot, announced.files, working) {
        while let Some(part) = next() {
            match part {
                Part::Chunk(chunk) if incoming.write(&chunk).is_ok() => {}
                Part::End(_) => {
                    let _ = incoming.finish(announced.state);
                    break;
                }
                _ => break,
            }
        }
    }
    let entries = std::fs::read_dir(place.path()).expect("the directory still exists");
    assert!(
        entries.count() <= 1,
        "a file was written outside the directory"
    );
}
