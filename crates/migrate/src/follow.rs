//! Copies the source cluster's changes from a watch into the journal (a file-backed queue of
//! changes waiting to be applied). The watch is resumed after lost connections and leader changes.

use crate::{errors::MigrateError, journal::Journal, source::SourceCluster};
use std::{convert::Infallible, sync::Arc, time::Duration};
use sternpost_proto::{etcdserverpb::WatchResponse, mvccpb::Event};
use tokio::time::sleep;

/// The pause before a watch is reopened.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Writes all changes to the journal, starting at revision `next`. Stops when a change is missed or
/// a permanent error occurs.
pub async fn follow(source: Arc<SourceCluster>, next: i64, journal: Arc<Journal>) {
    let mut position = WatchPosition {
        next,
        part: Vec::new(),
    };
    loop {
        let Err(why) = position.listen(&source, &journal).await;
        if !matches!(why, MigrateError::Unreachable(_)) {
            return journal.end(why);
        }
        source.next_endpoint();
        sleep(RETRY_DELAY).await;
    }
}

/// The position in the source's history.
struct WatchPosition {
    /// The first revision that is not in the journal yet.
    next: i64,
    /// The events received so far from a fragmented watch response.
    part: Vec<Event>,
}

impl WatchPosition {
    async fn listen(
        &mut self,
        source: &SourceCluster,
        journal: &Journal,
    ) -> Result<Infallible, MigrateError> {
        self.part.clear();
        let mut answers = source.watch(self.next).await?;
        loop {
            let Some(answer) = answers.message().await? else {
                return Err(MigrateError::Unreachable(
                    "the source closed the watch".to_owned(),
                ));
            };
            source.check_cluster(&answer.header.unwrap_or_default())?;
            self.handle_response(answer, journal)?;
        }
    }

    fn handle_response(
        &mut self,
        answer: WatchResponse,
        journal: &Journal,
    ) -> Result<(), MigrateError> {
        if answer.compact_revision > 0 {
            return Err(MigrateError::Missed(format!(
                "the source was compacted at {}, and revision {} had not been received yet",
                answer.compact_revision, self.next
            )));
        }
        if answer.canceled {
            let why = answer.cancel_reason;
            return Err(if why.contains("permission denied") {
                MigrateError::Fatal(format!(
                    "the source refused the watch ({why}): --user must have the role root"
                ))
            } else {
                MigrateError::Unreachable(format!("the source closed the watch: {why}"))
            });
        }
        self.part.extend(answer.events);
        if answer.fragment || self.part.is_empty() {
            return Ok(());
        }
        let last = self.part.last().and_then(|event| event.kv.as_ref());
        let last = last.map_or(0, |kv| kv.mod_revision);
        journal
            .add(std::mem::take(&mut self.part))
            .map_err(|error| MigrateError::Fatal(format!("can't write the journal: {error}")))?;
        self.next = last + 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::mvccpb::KeyValue;

    fn answer(revisions: &[i64], fragment: bool) -> WatchResponse {
        let event = |revision: &i64| Event {
            kv: Some(KeyValue {
                mod_revision: *revision,
                ..Default::default()
            }),
            ..Default::default()
        };
        WatchResponse {
            events: revisions.iter().map(event).collect(),
            fragment,
            ..Default::default()
        }
    }

    #[test]
    fn fragments_are_joined_before_they_are_journaled() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::create(&dir.path().join("changes")).unwrap();
        let mut position = WatchPosition {
            next: 5,
            part: Vec::new(),
        };
        position
            .handle_response(answer(&[5, 6], true), &journal)
            .unwrap();
        assert_eq!(
            (position.next, journal.take(Duration::ZERO)),
            (5, Ok(vec![]))
        );
        position
            .handle_response(answer(&[6], false), &journal)
            .unwrap();
        assert_eq!(position.next, 7);
        assert_eq!(journal.take(Duration::ZERO).unwrap().len(), 3);
    }

    #[test]
    fn compacted_watch_reports_missed_changes() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::create(&dir.path().join("changes")).unwrap();
        let mut position = WatchPosition {
            next: 5,
            part: Vec::new(),
        };
        let compacted = WatchResponse {
            compact_revision: 9,
            canceled: true,
            ..Default::default()
        };
        let why = position.handle_response(compacted, &journal).unwrap_err();
        assert!(matches!(why, MigrateError::Missed(_)), "{why:?}");
    }
}
