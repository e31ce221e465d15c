//! Merges the messages of a leader that have waited for the log.
//!
//! etcd may send a message for each entry, each commit and each read. openraft takes only so many
//! requests per fsync, so a member with a slow disk would otherwise never catch up.

use sternpost_proto::etcdlog::{Message, MessageType};

/// The maximum size of the entries of a merged message.
const MERGED_BYTES_MAX: usize = 1 << 20;

/// Joins entries that continue each other, and drops all heartbeats but the last. The response to
/// that one also confirms the reads that waited for the others.
pub(super) fn coalesce(messages: Vec<Message>) -> Vec<Message> {
    let is_heartbeat = |message: &Message| message.r#type() == MessageType::MsgHeartbeat;
    let (mut heartbeats, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_heartbeat);
    let mut merged: Vec<Message> = heartbeats.pop().into_iter().collect();
    let mut bytes = 0;
    for mut message in others {
        let more: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        bytes += more;
        match merged.last_mut() {
            Some(last) if bytes <= MERGED_BYTES_MAX && continues(last, &message) => {
                last.entries.append(&mut message.entries);
                last.commit = last.commit.max(message.commit);
            }
            _ => {
                merged.push(message);
                bytes = more;
            }
        }
    }
    merged
}

fn continues(first: &Message, next: &Message) -> bool {
    let last = first.entries.last();
    let end = last.map_or((first.log_term, first.index), |it| (it.term, it.index));
    [first.r#type(), next.r#type()] == [MessageType::MsgApp; 2]
        && first.term == next.term
        && end == (next.log_term, next.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::etcdlog::Entry;

    fn append(term: u64, index: u64, last: u64) -> Message {
        let entry = |index| Entry {
            term: 1,
            index,
            ..Entry::default()
        };
        Message {
            r#type: MessageType::MsgApp.into(),
            term,
            log_term: 1,
            index,
            entries: (index + 1..=last).map(entry).collect(),
            commit: last,
            ..Message::default()
        }
    }

    fn heartbeat(commit: u64) -> Message {
        Message {
            r#type: MessageType::MsgHeartbeat.into(),
            commit,
            ..Message::default()
        }
    }

    #[test]
    fn a_backlog_becomes_one_heartbeat_and_one_append() {
        let backlog = vec![
            append(1, 4, 5),
            heartbeat(3),
            append(1, 5, 5),
            heartbeat(4),
            append(1, 5, 7),
        ];
        assert_eq!(coalesce(backlog), [heartbeat(4), append(1, 4, 7)]);
    }

    #[test]
    fn nothing_is_joined_across_a_gap_or_a_term() {
        let backlog = vec![append(1, 4, 5), append(1, 6, 7), append(2, 7, 8)];
        assert_eq!(coalesce(backlog.clone()), backlog);
    }
}
