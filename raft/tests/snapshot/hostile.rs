//! Invalid snapshot transfers. The member must install none of them, and must continue to work
//! unless its leader has another history.

use crate::nodes::{self, NodeDir, leading, put, runtime};
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use std::{fs, path::Path, sync::Arc};
use sternpost_proto::internal::{
    self as pb, SnapshotChunk, SnapshotOffer, SnapshotUpload, snapshot_progress::Step,
    snapshot_upload::Part,
};
use sternpost_raft::{NodeOptions, RaftNode, peer::Caller};
use sternpost_storage::{StateMachine, StorageOptions};

/// The ID under which the tests pose as the leader.
pub const SENDER: u64 = 2;
const KEYS: i64 = 40;

/// A valid transfer, which the tests modify.
#[derive(Clone)]
pub struct Upload {
    pub offer: SnapshotOffer,
    chunks: Vec<SnapshotChunk>,
    ends: bool,
}

impl Upload {
    fn parts(&self) -> Vec<SnapshotUpload> {
        let offer = Part::Offer(self.offer.clone());
        let chunks = self.chunks.iter().cloned().map(Part::Chunk);
        let end = self.ends.then_some(Part::End(pb::SnapshotEnd {}));
        let parts = [offer].into_iter().chain(chunks).chain(end);
        parts
            .map(|part| SnapshotUpload { part: Some(part) })
            .collect()
    }

    fn corrupted(&self, corrupt: impl FnOnce(&mut Self)) -> Self {
        let mut upload = self.clone();
        corrupt(&mut upload);
        upload
    }
}

pub fn small(options: NodeOptions) -> NodeOptions {
    NodeOptions {
        storage: StorageOptions {
            block_cache_bytes: 8 << 20,
            ..options.storage
        },
        ..options
    }
}

/// Returns a running member that leads a single-member cluster, and an upload of a snapshot that is
/// newer than that member's state.
pub async fn begin(dir: &Path) -> (RaftNode, Upload) {
    let mut upload = state_of_another(dir).await;
    let node = leading(small(nodes::options(&dir.join("own")))).await;
    node.propose(put("own", "value")).await.unwrap();
    upload.offer.vote = Some(leader(node.term() + 5));
    (node, upload)
}

/// The vote of the fake leader `SENDER` in `term`.
pub fn leader(term: u64) -> pb::Vote {
    pb::Vote {
        term,
        node_id: SENDER,
        committed: true,
    }
}

/// Returns an upload of another member's state. The upload's sender is not set yet.
pub async fn state_of_another(dir: &Path) -> Upload {
    let other = small(nodes::options(&dir.join("other")));
    let node = leading(other.clone()).await;
    for number in 0..KEYS {
        node.propose(put(&format!("key-{number}"), "value"))
            .await
            .unwrap();
    }
    node.shutdown().await;
    drop(node);
    let machine = StateMachine::open(&other.storage).unwrap();
    let copy = dir.join("copy");
    let checkpoint = machine.flusher().checkpoint(&copy).unwrap();
    let state = checkpoint.state;
    let (mut files, mut chunks) = (Vec::new(), Vec::new());
    for (number, file) in checkpoint.files.iter().enumerate() {
        let data = fs::read(copy.join(&file.name)).unwrap();
        files.push(pb::SnapshotFile {
            name: file.name.clone(),
            bytes: file.bytes,
        });
        chunks.push(SnapshotChunk {
            file: number as u32,
            crc32c: crc32c::crc32c(&data),
            data: data.into(),
            last: true,
            ..SnapshotChunk::default()
        });
    }
    let offer = SnapshotOffer {
        vote: None,
        last: Some(pb::LogId {
            term: state.applied.term,
            index: state.applied.index,
        }),
        membership: state.membership.unwrap(),
        revision: state.revision,
        state_digest: state.digest,
        files,
    };
    Upload {
        offer,
        chunks,
        ends: true,
    }
}

pub fn caller() -> Caller {
    Caller::new(nodes::identity().cluster_id, SENDER, 1)
}

/// Sends `upload` to the member, and returns the member's final answer.
pub async fn outcome(node: &RaftNode, upload: &Upload) -> Result<pb::Vote, String> {
    let uploads = stream::iter(upload.parts().into_iter().map(Ok)).boxed();
    let mut steps = node.endpoint().snapshot(&caller(), uploads).unwrap();
    while let Some(step) = steps.next().await {
        match step {
            Ok(step) => {
                if let Some(Step::Done(done)) = step.step {
                    return Ok(done.vote.unwrap());
                }
            }
            Err(error) => return Err(error.to_string()),
        }
    }
    panic!("the transfer ended without a result or an error")
}

type Corruption = fn(&mut Upload);

const CORRUPTIONS: [(&str, Corruption); 17] = [
    ("unexpected file name", |upload| {
        upload.offer.files[0].name = "../../x".into()
    }),
    ("unexpected file name", |upload| {
        upload.offer.files[0].name = "/tmp/x.sst".into()
    }),
    ("unexpected file name", |upload| {
        upload.offer.files[0].name = "LOCK".into()
    }),
    ("duplicate file", |upload| {
        upload.offer.files.push(upload.offer.files[0].clone())
    }),
    ("CURRENT or the manifest is missing", |upload| {
        upload.offer.files.clear()
    }),
    ("not come from a leader", |upload| {
        upload.offer.vote.as_mut().unwrap().committed = false;
    }),
    ("not come from a leader", |upload| {
        upload.offer.vote.as_mut().unwrap().node_id = 3
    }),
    ("ahead of its leader's log", |upload| {
        upload.offer.last.as_mut().unwrap().term = 1000
    }),
    ("ahead of its leader's log", |upload| {
        upload.offer.membership.clear()
    }),
    ("not announced", |upload| upload.chunks[0].file = 1 << 30),
    ("does not follow", |upload| upload.chunks[0].offset = 1),
    ("does not follow", |upload| {
        upload.chunks[1].data = vec![0; 1 << 19].into()
    }),
    ("too large", |upload| {
        upload.chunks[1].data = vec![0; 2 << 20].into()
    }),
    ("checksum or length", |upload| upload.chunks[1].crc32c ^= 1),
    ("has sent a damaged file", |upload| {
        let mut files = upload.offer.files.iter();
        let chunk = &mut upload.chunks[files.position(|it| it.name.ends_with(".sst")).unwrap()];
        let mut data = chunk.data.to_vec();
        data[0] ^= 1;
        (chunk.crc32c, chunk.data) = (crc32c::crc32c(&data), data.into());
    }),
    ("before all files", |upload| {
        upload.chunks.pop();
    }),
    ("expected", |upload| upload.offer.state_digest ^= 1),
];

#[test]
fn invalid_transfers_are_refused_and_the_member_keeps_working() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (node, upload) = begin(dir.path()).await;
        for (expected, corrupt) in CORRUPTIONS {
            let error = outcome(&node, &upload.corrupted(corrupt))
                .await
                .unwrap_err();
            assert!(error.contains(expected), "{error}, expected: {expected}");
        }
        let cut = upload.corrupted(|upload| upload.ends = false);
        let error = outcome(&node, &cut).await.unwrap_err();
        assert!(error.contains("has ended the transfer"), "{error}");
        assert!(!dir.path().join("x").exists());
        node.propose(put("own", "again")).await.unwrap();
        assert_eq!(node.reads().view().keys_total(), 1);
        assert!(node.leadership().borrow().leads);
        node.shutdown().await;
    });
}

#[test]
fn an_outdated_snapshot_gets_the_current_vote_and_a_forked_one_is_refused() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (node, upload) = begin(dir.path()).await;
        let term = node.term();
        let stale = upload.corrupted(|upload| {
            upload.offer.vote.as_mut().unwrap().term = 1;
            upload.offer.last.as_mut().unwrap().term = 1;
        });
        // Restart the member, so that its term is higher than the sender's.
        node.shutdown().await;
        drop(node);
        let faults = Arc::new(nodes::Faults::default());
        let node = leading(NodeOptions {
            observer: faults.clone(),
            ..small(nodes::options(&dir.path().join("own")))
        })
        .await;
        assert!(node.term() > term);
        assert_eq!(outcome(&node, &stale).await.unwrap().term, node.term());
        let known = upload.corrupted(|upload| {
            let stored = pb::StoredMembership {
                log_id: Some(pb::LogId::default()),
                ..pb::StoredMembership::decode(upload.offer.membership.clone()).unwrap()
            };
            upload.offer.membership = stored.encode_to_vec().into();
            upload.offer.last = Some(pb::LogId { term: 0, index: 1 });
        });
        assert_eq!(outcome(&node, &known).await.unwrap().term, node.term());
        let contradiction = known.corrupted(|upload| {
            upload.offer.last = Some(pb::LogId {
                term: upload.offer.vote.as_ref().unwrap().term,
                index: 1,
            });
        });
        assert!(faults.texts().is_empty());
        let error = outcome(&node, &contradiction).await.unwrap_err();
        assert!(error.contains("contradicts"), "{error}");
        // The sender may be a copy, and this member is a quorum without it.
        node.propose(put("own", "later")).await.unwrap();
        assert!(faults.texts().is_empty());
        node.shutdown().await;
    });
}

#[test]
fn a_new_transfer_replaces_a_stalled_one() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let (node, upload) = begin(dir.path()).await;
        // This sender stalls after the first file, and never ends the transfer.
        let first = stream::iter(upload.parts().into_iter().take(2).map(Ok));
        let hanging = first.chain(stream::pending()).boxed();
        let mut steps = node.endpoint().snapshot(&caller(), hanging).unwrap();
        let have = steps.next().await.unwrap().unwrap();
        assert_eq!(have.step, Some(Step::Have(pb::SnapshotHave::default())));
        let whole = outcome(&node, &upload);
        let replaced = async {
            while let Some(step) = steps.next().await {
                if let Err(error) = step {
                    return error.to_string();
                }
            }
            panic!("the transfer ended without a result or an error")
        };
        let (whole, replaced) = tokio::join!(whole, replaced);
        assert!(replaced.contains("a newer transfer"), "{replaced}");
        assert_eq!(whole.unwrap().node_id, SENDER);
        assert_eq!(node.reads().view().keys_total(), KEYS);
        // The sender stays silent from now on. This member is the only voter, so it elects itself.
        node.leadership()
            .wait_for(|leadership| leadership.leads)
            .await
            .unwrap();
        node.propose(put("after", "value")).await.unwrap();
        assert_eq!(node.reads().view().keys_total(), KEYS + 1);
        node.shutdown().await;
    });
}
