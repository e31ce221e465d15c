//! Fuzz target: arbitrary records as an etcd raft log.

use super::{
    log::{EtcdLog, testing::Log},
    request::Translator,
};
use std::fs;
use sternpost_config::Config;
use tempfile::TempDir;

/// Builds a log from the input and damages it. The first two bytes choose the position and the kind
/// of the damage. The records follow, each as a type byte, a length byte and the data. The reader
/// must either read the whole log or return an error. Each entry that it has read must also be
/// readable a second time, from its recorded position.
pub fn fuzz_etcd_log(data: &[u8]) {
    thread_local! {
        static TEMP_DIR: TempDir = TempDir::new().expect("a temporary directory");
    }
    let [at, how, records @ ..] = data else {
        return;
    };
    let mut log = Log::default();
    let mut rest = records;
    while let [kind, length, tail @ ..] = rest {
        let (data, tail) = tail.split_at(usize::from(*length).min(tail.len()));
        rest = tail;
        log.add_data(i64::from(*kind), data.to_vec());
    }
    let mut bytes = log.bytes;
    let at = usize::from(*at) * bytes.len() / 256;
    match how % 4 {
        0 => {}
        1 => bytes.truncate(at),
        2 => bytes[at..].fill(0),
        _ => bytes
            .iter_mut()
            .skip(at)
            .take(1)
            .for_each(|byte| *byte ^= how),
    }
    TEMP_DIR.with(|dir| {
        let file = dir.path().join("0000000000000000-0000000000000000.wal");
        fs::write(file, bytes).expect("the temporary directory is writable");
        let Ok(log) = EtcdLog::read(dir.path(), 0, 0, &mut |_| ()) else {
            return;
        };
        let translator = Translator::of(&Config {
            bcrypt_cost: 4,
            ..Config::default()
        });
        for (index, position) in log.positions.from(0) {
            let entry = log.entry(position).expect("the entry was read before");
            assert_eq!(entry.index, index);
            let _ = translator.command(index, &entry.data);
        }
    });
}
