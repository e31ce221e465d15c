//! Measures how long it takes to send watch responses, for etcd's send-loop histograms.
//!
//! The clock is read once per burst instead of once per response, because hundreds of watchers of
//! one key get their responses together. As in etcd, the time includes waiting for the client.

use super::response::Response;
use std::time::{Duration, Instant};
use sternpost_metrics::Watch;

/// Responses that a stream has sent without a pause.
#[derive(Debug, Default)]
pub struct Burst {
    started: Option<Instant>,
    controls: u32,
    progress: u32,
    responses: u32,
    events: u64,
}

impl Burst {
    /// Adds a response with this number of events.
    pub fn add(&mut self, response: &Response, events: u64) {
        self.started.get_or_insert_with(Instant::now);
        match response {
            Response::Notice(notice) if notice.created || notice.canceled => self.controls += 1,
            Response::Notice(_) => self.progress += 1,
            Response::Events(merged) => {
                self.responses += merged.watch_ids.len() as u32;
                self.events += events;
            }
        }
    }

    /// Ends the burst and records it, unless it is empty.
    pub fn finish(&mut self, watch: &Watch) {
        if let Some(started) = std::mem::take(&mut self.started) {
            std::mem::take(self).observe(watch, started.elapsed());
        }
    }

    fn observe(self, watch: &Watch, took: Duration) {
        let all = self.controls + self.progress + self.responses;
        let each = took / all.max(1);
        watch.send_control.observe(each, self.controls.into());
        watch.send_progress.observe(each, self.progress.into());
        watch.send_events.observe(each, self.responses.into());
        if self.events > 0 {
            let events = u32::try_from(self.events).unwrap_or(u32::MAX);
            let per_event = each * self.responses / events;
            watch
                .send_per_event
                .observe(per_event, self.responses.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::response::{Events, Notice};
    use bytes::Bytes;
    use sternpost_metrics::Metrics;

    #[test]
    fn a_burst_counts_each_response_once() {
        let metrics = Metrics::default();
        let events = Response::Events(Events {
            revision: 2,
            watch_ids: vec![0, 1],
            fragment: false,
            encoded: Bytes::new(),
        });
        let notice = |created| {
            Response::Notice(Notice {
                created,
                ..Notice::default()
            })
        };
        let mut burst = Burst::default();
        burst.finish(&metrics.watch);
        burst.add(&notice(true), 0);
        burst.add(&notice(false), 0);
        burst.add(&events, 6);
        burst.add(&events, 2);
        burst.finish(&metrics.watch);
        burst.finish(&metrics.watch);
        let watch = &metrics.watch;
        let counts = [
            &watch.send_control,
            &watch.send_progress,
            &watch.send_events,
            &watch.send_per_event,
        ]
        .map(|histogram| histogram.count());
        assert_eq!(counts, [1, 1, 4, 4]);
    }
}
