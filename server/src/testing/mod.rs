//! Fuzz tests for all parsers of untrusted or foreign data. Each normal test run replays the inputs
//! in the corpus and also tries damaged variants of them. `make fuzz` searches for new inputs.

#[cfg(feature = "fuzzing")]
mod search;

use crate::{api, gateway, rpc, transport};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::{fs, path::Path, thread};
use sternpost_bolt::testing as bolt;
use sternpost_datadir::snapshot;
use sternpost_datadir::takeover;
use sternpost_raft::testing as raft;
use sternpost_storage::testing::{fuzz, fuzz_import, fuzz_reads};

/// A fuzz target. It panics if the input violates an invariant.
type Target = fn(&[u8]);

/// Each target with its corpus directory. The paths are relative to the root of the repository.
const TARGETS: [(&str, Target); 20] = [
    ("crates/bolt/corpus/file", bolt::fuzz_file),
    ("storage/corpus/commands", fuzz::fuzz_commands),
    ("storage/corpus/rows", fuzz::fuzz_rows),
    ("storage/corpus/reads", fuzz_reads::fuzz_reads),
    ("storage/corpus/import", fuzz_import::fuzz_import),
    ("raft/corpus/log", raft::fuzz_log_records),
    ("raft/corpus/peer", raft::fuzz_peer_messages),
    ("raft/corpus/state", raft::fuzz_snapshot_stream),
    ("server/corpus/json", gateway::fuzz::fuzz_json),
    (
        "crates/config/corpus/config",
        sternpost_config::fuzz::fuzz_config,
    ),
    (
        "crates/tls/corpus/certificates",
        sternpost_tls::fuzz::fuzz_certificates,
    ),
    (
        "crates/mixed/corpus/messages",
        sternpost_mixed::fuzz_etcd_messages,
    ),
    ("crates/auth/corpus/token", sternpost_auth::fuzz_token),
    ("server/corpus/headers", rpc::fuzz::fuzz_headers),
    ("server/corpus/frames", rpc::fuzz::fuzz_frames),
    ("server/corpus/authority", transport::fuzz::fuzz_authority),
    ("server/corpus/requests", api::fuzz::fuzz_requests),
    (
        "crates/datadir/corpus/compression",
        snapshot::fuzz::fuzz_compression,
    ),
    (
        "crates/datadir/corpus/snapshot",
        snapshot::fuzz::fuzz_snapshot,
    ),
    (
        "crates/datadir/corpus/takeover",
        takeover::fuzz::fuzz_etcd_log,
    ),
];

#[test]
fn corpus_and_mutated_inputs_violate_no_invariant() {
    // The number of damaged inputs for each target.
    let cases: u32 = sternpost_size::size(100, 2000);
    for (corpus, target) in TARGETS {
        let mut inputs = Vec::new();
        for input in fs::read_dir(Path::new("..").join(corpus)).expect(corpus) {
            let path = input.expect(corpus).path();
            println!("{}", path.display());
            inputs.push(fs::read(&path).expect("a file"));
            target(&inputs[inputs.len() - 1]);
        }
        let mut rng = StdRng::seed_from_u64(sternpost_size::seed(cases.into()));
        for _ in 0..cases {
            let input = PrintOnPanic(corpus, mutated(&inputs, &mut rng));
            target(&input.1);
        }
    }
}

/// An input that is printed if its target panics, so that it can be added to the corpus.
struct PrintOnPanic(&'static str, Vec<u8>);

impl Drop for PrintOnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("{}: b\"{}\"", self.0, self.1.escape_ascii());
        }
    }
}

/// Picks a random corpus input and mutates it in a few places.
fn mutated(inputs: &[Vec<u8>], rng: &mut StdRng) -> Vec<u8> {
    let mut input = inputs[rng.random_range(0..inputs.len())].clone();
    for _ in 0..rng.random_range(1..6) {
        let at = rng.random_range(0..=input.len());
        match rng.random_range(0..8) {
            0 => input.truncate(at),
            1 => input.extend_from_within(at..),
            2 => input.insert(at, rng.random()),
            3 => {
                let other = &inputs[rng.random_range(0..inputs.len())];
                input.truncate(at);
                input.extend_from_slice(&other[at.min(other.len())..]);
            }
            4 if at < input.len() => {
                input.remove(at);
            }
            5 if at < input.len() => input[at] ^= 1 << rng.random_range(0..8),
            _ if at < input.len() => input[at] = rng.random(),
            _ => {}
        }
    }
    input
}
