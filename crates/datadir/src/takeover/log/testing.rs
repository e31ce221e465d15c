//! Writes raft logs in etcd's format, including invalid ones.

use super::kind;
use prost::Message;
use sternpost_proto::etcdlog::{Entry, HardState, Record, SnapshotMark};

/// A log that is being written.
#[derive(Default)]
pub struct Log {
    pub bytes: Vec<u8>,
    crc: u32,
    /// The offset of each record.
    pub offsets: Vec<usize>,
}

impl Log {
    pub fn add(&mut self, kind: i64, message: &impl Message) {
        self.add_data(kind, message.encode_to_vec());
    }

    pub fn add_data(&mut self, kind: i64, data: Vec<u8>) {
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let record = Record {
            r#type: kind,
            crc: self.crc,
            data: data.into(),
        };
        let record = record.encode_to_vec();
        let padding = record.len().wrapping_neg() % 8;
        let mut length = record.len() as u64;
        if padding > 0 {
            length |= (0x80 | padding as u64) << 56;
        }
        self.offsets.push(self.bytes.len());
        self.bytes.extend(length.to_le_bytes());
        self.bytes.extend(record);
        self.bytes.extend(vec![0; padding]);
    }

    pub fn entry(&mut self, term: u64, index: u64, length: usize) {
        let entry = Entry {
            term,
            index,
            data: vec![index as u8; length].into(),
            ..Entry::default()
        };
        self.add(kind::ENTRY, &entry);
    }

    pub fn state(&mut self, commit: u64) {
        let state = HardState {
            term: 2,
            vote: 7,
            commit,
        };
        self.add(kind::STATE, &state);
    }

    pub fn snapshot(&mut self, term: u64, index: u64) {
        self.add(kind::SNAPSHOT, &SnapshotMark { index, term });
    }
}
