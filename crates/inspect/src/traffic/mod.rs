//! Observes the calls of a member for `sternpost top` and the doctor.
//!
//! Calls are counted only while an [`Observation`] is open, so they cost nothing otherwise.

mod request_key;
mod summary;

pub use request_key::{event_key, find as request_key};
pub use summary::{load, summarize};

use crate::{Caller, frequent::FrequentPrefixes, prefix::group};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Instant,
};
use sternpost_proto::sternpostpb::{HotKey, TrafficResponse, TrafficRow};
use summary::Rows;

/// Each call is added to every open observation, so their number is limited.
const OBSERVATIONS_MAX: usize = 16;
/// The capacity of an observation. Further flows share one row.
const FLOWS_MAX: usize = 4096;
/// How many of the hottest keys a member reports.
const KEYS_MAX: usize = 20;
/// Longer keys are truncated.
const KEY_BYTES_MAX: usize = 256;

/// The open observations of a member.
#[derive(Default)]
pub struct Traffic {
    is_observed: AtomicBool,
    open: Mutex<[Option<Tally>; OBSERVATIONS_MAX]>,
}

#[derive(Default)]
struct Tally {
    flows: Rows,
    keys: FrequentPrefixes,
}

/// Counts calls until it is finished or dropped.
pub struct Observation<'a> {
    traffic: &'a Traffic,
    place: usize,
    began: Instant,
}

impl Traffic {
    /// Whether calls have to be recorded.
    pub fn is_observed(&self) -> bool {
        self.is_observed.load(Relaxed)
    }

    /// Begins an observation. `None` if too many are open.
    pub fn observe(&self) -> Option<Observation<'_>> {
        let mut open = self.open.lock();
        let place = open.iter().position(Option::is_none)?;
        open[place] = Some(Tally::default());
        self.is_observed.store(true, Relaxed);
        Some(Observation {
            traffic: self,
            place,
            began: Instant::now(),
        })
    }

    /// Adds the numbers in `counts` to the flow of a call whose first key is `key`.
    pub fn record(&self, caller: &Caller, method: &str, key: &[u8], counts: TrafficRow) {
        let key = &key[..key.len().min(KEY_BYTES_MAX)];
        let row = flow(caller, method, key, counts);
        for tally in self.open.lock().iter_mut().flatten() {
            tally.flows.add(row.clone(), FLOWS_MAX);
            if row.requests > 0 && !key.is_empty() {
                tally.keys.add_to([key], 1);
            }
        }
    }
}

/// Gives `counts` the names of a call.
pub fn flow(caller: &Caller, method: &str, key: &[u8], counts: TrafficRow) -> TrafficRow {
    TrafficRow {
        client: caller.name().to_string(),
        address: caller.address().to_string(),
        method: method.to_owned(),
        prefix: Bytes::copy_from_slice(group(key)),
        ..counts
    }
}

impl Observation<'_> {
    /// Adds a [`flow`] to this observation alone.
    pub fn add(&self, row: TrafficRow) {
        if let Some(tally) = &mut self.traffic.open.lock()[self.place] {
            tally.flows.add(row, FLOWS_MAX);
        }
    }

    /// The flows and the hottest keys since the beginning.
    pub fn finish(self) -> TrafficResponse {
        let tally = self.traffic.open.lock()[self.place].replace(Tally::default());
        let Tally { flows, keys } = tally.unwrap_or_default();
        let keys = keys.totals.into_iter().map(|(key, (requests, _))| HotKey {
            key: key.into(),
            requests,
        });
        let mut keys: Vec<_> = keys.collect();
        keys.sort_unstable_by_key(|it| Reverse(it.requests));
        keys.truncate(KEYS_MAX);
        TrafficResponse {
            window_millis: self.began.elapsed().as_millis() as u64,
            flows: flows.heaviest_first(),
            keys,
            ..TrafficResponse::default()
        }
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        let mut open = self.traffic.open.lock();
        open[self.place] = None;
        let is_observed = open.iter().any(Option::is_some);
        self.traffic.is_observed.store(is_observed, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn the_flows_are_bounded_and_no_call_is_lost() {
        let traffic = Traffic::default();
        let observation = traffic.observe().unwrap();
        for number in 0..10_000_u32 {
            let address = if number % 2 == 0 { 7 } else { number + 100 };
            let caller = Caller {
                address: Some(Ipv4Addr::from(address).into()),
                ..Caller::default()
            };
            let counts = TrafficRow {
                requests: 1,
                ..TrafficRow::default()
            };
            traffic.record(&caller, "Put", format!("/a/{address}").as_bytes(), counts);
        }
        let own = observation.finish();
        assert!(!traffic.is_observed() && own.flows.len() == FLOWS_MAX + 1);
        let all = summarize([own.clone(), own]);
        assert_eq!(all.total.unwrap().requests, 20_000);
        assert_eq!(
            (&*all.clients[0].client, all.clients[0].requests),
            ("0.0.0.7", 10_000)
        );
        assert_eq!(
            (&all.keys[0].key[..], &all.prefixes[0].prefix[..]),
            (&b"/a/7"[..], &b"/a/"[..])
        );
    }
}
