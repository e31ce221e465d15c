//! etcd is stopped during a membership change. The takeover must not split the cluster.

use prost::Message;
use std::os::unix::fs::FileExt as _;
use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::target::Kind;
use sternpost_conformance::wait;
use sternpost_proto::etcdlog::{ConfChange, ConfChangeType, Entry, EntryType, HardState, Record};

/// Record types in etcd's raft log.
const ENTRY: i64 = 2;
const STATE: i64 = 3;

/// The end of the raft log of a stopped etcd. Appending to it produces states that a running etcd
/// passes through too quickly for a test to stop it there.
struct LogEnd {
    file: std::fs::File,
    offset: usize,
    crc: u32,
    index: u64,
    state: HardState,
}

impl LogEnd {
    fn of(cluster: &Cluster, nth: usize) -> Self {
        let dir = cluster.member(nth).wal_dir();
        let path = dir.join("0000000000000000-0000000000000000.wal");
        let bytes = std::fs::read(&path).expect("etcd has written it");
        let file = std::fs::File::options().write(true).open(path);
        let file = file.expect("it is ours");
        let mut end = Self {
            file,
            offset: 0,
            crc: 0,
            index: 0,
            state: HardState::default(),
        };
        while let Some(header) = bytes[end.offset..].first_chunk::<4>()
            && *header != [0; 4]
        {
            let length = u32::from_le_bytes(*header) as usize;
            let record = Record::decode(&bytes[end.offset + 8..][..length]).expect("a record");
            match record.r#type {
                ENTRY => end.index = Entry::decode(&record.data[..]).expect("an entry").index,
                STATE => end.state = HardState::decode(&record.data[..]).expect("a state"),
                _ => {}
            }
            end.crc = record.crc;
            end.offset += 8 + length.next_multiple_of(8);
        }
        end
    }

    fn append(&mut self, kind: i64, message: &impl Message) {
        let data = message.encode_to_vec();
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let record = Record {
            r#type: kind,
            crc: self.crc,
            data: data.into(),
        };
        let record = record.encode_to_vec();
        let padding = record.len().wrapping_neg() % 8;
        let mut frame = (record.len() as u64).to_le_bytes().to_vec();
        if padding > 0 {
            frame[7] = 0x80 | padding as u8;
        }
        frame.extend(record);
        let written = self.file.write_all_at(&frame, self.offset as u64);
        written.expect("it is ours");
        self.offset += frame.len() + padding;
    }

    fn vote(&mut self, term: u64, candidate: u64) {
        (self.state.term, self.state.vote) = (term, candidate);
        let state = self.state;
        self.append(STATE, &state);
    }

    /// Appends a new leader's empty entry, and the removal of a member.
    fn lead_and_remove(&mut self, node_id: u64) {
        let change = ConfChange {
            r#type: ConfChangeType::ConfChangeRemoveNode.into(),
            node_id,
            ..ConfChange::default()
        };
        for (kind, data) in [
            (EntryType::EntryNormal, Vec::new()),
            (EntryType::EntryConfChange, change.encode_to_vec()),
        ] {
            self.index += 1;
            let entry = Entry {
                term: self.state.term,
                index: self.index,
                r#type: kind.into(),
                data: data.into(),
            };
            self.append(ENTRY, &entry);
        }
    }
}

fn ctl(cluster: &Cluster, nth: usize, line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    wait::until(line, START_LIMIT, || {
        let output = etcdctl(cluster.endpoint(nth), &words, "", None);
        (output.end == "0").then_some(output.stdout)
    })
}

/// Four stopped etcd members. Members 0 and 3 were elected one after the other, and each appended
/// the removal of the other. None of their entries has reached another member.
async fn with_rival_removals() -> Cluster {
    let mut cluster = Plan::new(Kind::Etcd, 4).start();
    ctl(&cluster, 0, "put key etcd");
    cluster.wait_equal().await;
    let (first, last) = (cluster.id(0).await, cluster.id(3).await);
    cluster.kill_all();
    let mut logs = [0, 1, 2, 3].map(|nth| LogEnd::of(&cluster, nth));
    let term = logs.iter().map(|log| log.state.term).fold(0, u64::max);
    (0..3).for_each(|nth| logs[nth].vote(term + 1, first));
    logs[0].lead_and_remove(last);
    (1..4).for_each(|nth| logs[nth].vote(term + 2, last));
    logs[3].lead_and_remove(first);
    cluster
}

/// Runs Sternpost on two of the four members. Returns the output of the etcdctl command, or the
/// message with which the first of them exits.
fn ask_half(cluster: &mut Cluster, half: [usize; 2], line: &str) -> Result<String, String> {
    cluster.switch_to(Kind::Sternpost);
    half.into_iter().for_each(|nth| cluster.spawn(nth));
    let member = cluster.member(half[0]);
    wait::until("the member serves or exits", START_LIMIT, || {
        (member.has_ended() || member.is_healthy()).then_some(())
    });
    let answer = if member.has_ended() {
        Err(cluster.wait_end(half[0]).1)
    } else {
        Ok(ctl(cluster, half[0], line))
    };
    half.into_iter().for_each(|nth| cluster.kill(nth));
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_uncommitted_change_of_voters_is_refused_until_etcd_settles_it() {
    let mut cluster = with_rival_removals().await;
    let answers = [
        ask_half(&mut cluster, [0, 1], "put key sternpost"),
        ask_half(&mut cluster, [3, 2], "get key"),
    ];
    for answer in &answers {
        let why = answer.as_ref().err();
        let is_refused = why.is_some_and(|why| why.contains("during a membership change"));
        assert!(is_refused, "{answers:?}");
    }
    // Follow the advice in the message. Member 3 has the newest log, so member 0 gets removed.
    for kind in [Kind::Etcd, Kind::Sternpost] {
        cluster.switch_to(kind);
        (1..4).for_each(|nth| cluster.spawn(nth));
        for nth in 1..4 {
            ctl(&cluster, nth, "endpoint health");
            assert_eq!(ctl(&cluster, nth, "get key"), "key\netcd\n");
            assert_eq!(ctl(&cluster, nth, "member list").lines().count(), 3);
        }
        for nth in 1..4 {
            cluster.stop(nth);
        }
    }
}
