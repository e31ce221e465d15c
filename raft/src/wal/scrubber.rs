//! Scrubs the log: reads its files again, in small steps, to detect corruption. The last segment is
//! left out, because it is still being written.

use super::{
    record::Window,
    segment::{self, Segment},
    store::LogStore,
};
use std::io;

/// The progress of a scrub over the complete segments.
#[derive(Default)]
pub(crate) struct LogScrubber {
    /// The sequence number of the last segment that was read to its end.
    done: u64,
    reading: Option<ScrubCursor>,
}

/// The position in the segment that is being read.
struct ScrubCursor {
    /// The offset of the next record, and the running checksum at that offset.
    at: (u64, u32),
    /// The end offset and running checksum of the segment's final record, as stated in the next
    /// segment's header.
    end: (u64, u32),
}

impl LogScrubber {
    /// Reads about `bytes_max` more bytes. Returns the number of bytes read, or `None` at the end
    /// of a round (one pass over all complete segments). After `None`, the next call begins a new
    /// round. An error names the file and the damage. After an error, the next call continues with
    /// the next segment.
    pub(crate) fn step(&mut self, log: &LogStore, bytes_max: u64) -> Result<Option<u64>, String> {
        // The segment is not held between steps, because its space could not be reused meanwhile.
        let Some([segment, next]) = log.complete_after(self.done) else {
            *self = Self::default();
            return Ok(None);
        };
        let reading = match self.reading.take() {
            Some(reading) if segment.sequence == self.done + 1 => Ok(reading),
            _ => ScrubCursor::begin(&segment, &next),
        };
        self.done = segment.sequence;
        let read = reading.and_then(|mut reading| {
            let read = reading.read(&segment, bytes_max)?;
            if reading.at != reading.end {
                self.done = segment.sequence - 1;
                self.reading = Some(reading);
            }
            Ok(read)
        });
        let path = || log.path_of(&segment::name(segment.sequence));
        read.map(Some)
            .map_err(|error| format!("{}: {error}", path()))
    }
}

fn damaged(detail: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, detail)
}

impl ScrubCursor {
    fn begin(segment: &Segment, next: &Segment) -> io::Result<Self> {
        let header = |segment: &Segment| {
            let mut window = Window::new(segment.file.clone())?;
            segment::read_header(&mut window)?.map_err(|detail| damaged(&detail))
        };
        let (own, next) = (header(segment)?, header(next)?.message);
        Ok(Self {
            at: (own.end, own.crc),
            end: (next.previous_end, next.previous_crc),
        })
    }

    fn read(&mut self, segment: &Segment, bytes_max: u64) -> io::Result<u64> {
        let mut window = Window::new(segment.file.clone())?;
        let begin = self.at.0;
        while self.at.0 < self.end.0 && self.at.0 - begin < bytes_max {
            let (offset, crc) = self.at;
            let record = window.record(offset, crc)?;
            let record =
                record.ok_or_else(|| damaged(&format!("offset {offset}: a damaged record")))?;
            self.at = (offset + record.len(), record.crc);
        }
        if self.at.0 >= self.end.0 && self.at != self.end {
            return Err(damaged("its end does not match the next segment's header"));
        }
        Ok(self.at.0 - begin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        types::{Entry, EntryPayload, Identity, Observer, log_id},
        wal::{
            WalOptions,
            files::{Directory, Files as _},
            marks::{Marks, Op},
            record,
        },
    };
    use openraft::storage::{IOFlushed, RaftLogStorage as _};
    use std::{fs::File, os::unix::fs::FileExt as _, sync::Arc};

    struct TestObserver;

    impl Observer for TestObserver {
        fn fatal(&self, text: &str) {
            panic!("{text}");
        }
    }

    /// Runs one round. Returns its errors and the number of bytes read.
    fn round(scrubber: &mut LogScrubber, log: &LogStore) -> (Vec<String>, u64) {
        let (mut errors, mut bytes) = (Vec::new(), 0);
        loop {
            match scrubber.step(log, 1 << 10) {
                Ok(None) => return (errors, bytes),
                Ok(Some(read)) => bytes += read,
                Err(error) => errors.push(error),
            }
        }
    }

    #[tokio::test]
    async fn damage_in_complete_segments_is_found_while_the_log_is_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let segment_bytes = 1 << 16;
        let options = WalOptions {
            dir: dir.path().to_owned(),
            segment_bytes,
            identity: Some(Identity {
                member_id: 1,
                cluster_id: 7,
            }),
            unsafe_no_fsync: true,
        };
        let (mut log, _) = LogStore::open(&options, Arc::new(TestObserver)).unwrap();
        let mut scrubber = LogScrubber::default();
        assert_eq!(
            round(&mut scrubber, &log),
            (vec![], 0),
            "one segment, in use"
        );
        for index in 0..4000 {
            let entry = Entry {
                log_id: log_id(1, index),
                payload: EntryPayload::Blank,
            };
            log.append([entry], IOFlushed::noop()).await.unwrap();
            log.durable().wait(index).await.unwrap();
        }
        let (errors, bytes) = round(&mut scrubber, &log);
        assert_eq!(errors, [""; 0]);
        assert!(bytes > 2 * segment_bytes, "{bytes}");
        let damaged = dir.path().join(segment::name(2));
        let file = File::options().write(true).open(&damaged).unwrap();
        file.write_all_at(b"\xff\xff\xff\xff", segment_bytes / 2)
            .unwrap();
        for _ in 0..2 {
            let (errors, rest) = round(&mut scrubber, &log);
            assert_eq!(errors.len(), 1, "{errors:?}");
            assert!(
                errors[0].starts_with(&format!("{}: offset", damaged.display())),
                "{errors:?}"
            );
            assert!(rest < bytes && rest > 0);
        }

        // Between steps, nothing keeps a purge from freeing the segment that is being read.
        scrubber.step(&log, 1 << 10).unwrap();
        let first = Arc::downgrade(&log.complete_after(0).unwrap()[0]);
        let end_of_second = log.complete_after(1).unwrap()[1].start.last.unwrap();
        log.purge(end_of_second).await.unwrap();
        log.close();
        assert_eq!(first.strong_count(), 0);
        assert_eq!(round(&mut scrubber, &log).0, [""; 0]);
    }

    #[test]
    fn a_step_ends_with_the_record_that_reaches_its_byte_limit() {
        // Write ten records of 25 bytes each, starting at offset 100.
        let (mut bytes, mut crc) = (vec![0; 100], 0);
        for index in 0..10 {
            let start = bytes.len();
            record::push_op(&mut bytes, &Op::Purge(log_id(1, index)));
            crc = record::seal(&mut bytes[start..], crc).0;
        }
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        let file = files.create("1", 1000).unwrap();
        file.write_all_at(&bytes, 0).unwrap();
        let segment = Segment {
            sequence: 1,
            file,
            bytes: 1000,
            start: Marks::default(),
        };
        let mut reading = ScrubCursor {
            at: (100, 0),
            end: (350, crc),
        };
        let steps = [50, 51, 1, 1000].map(|bytes_max| reading.read(&segment, bytes_max).unwrap());
        assert_eq!(steps, [50, 75, 25, 100]);
    }
}
