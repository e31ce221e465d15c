//! Adds up flows: those of several members, and those with the same client, method or prefix.

use bytes::Bytes;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};
use sternpost_proto::sternpostpb::{HotKey, TrafficResponse, TrafficRow};

/// The length of each list in a summary.
const ROWS_MAX: usize = 100;
/// A small request costs a member about as much as this many bytes of a large one.
const REQUEST_BYTES: u64 = 4 << 10;

/// The weight by which clients and flows are ranked.
pub fn load(requests: u64, bytes: u64) -> u64 {
    requests.saturating_mul(REQUEST_BYTES).saturating_add(bytes)
}

/// Rows by their client, address, method and prefix.
#[derive(Default)]
pub(super) struct Rows(HashMap<(String, String, String, Bytes), TrafficRow>);

impl Rows {
    /// Adds a row to the one with the same names. Beyond `capacity`, new names become `others`.
    pub(super) fn add(&mut self, mut row: TrafficRow, capacity: usize) {
        let mut names = take_names(&mut row);
        if self.0.len() >= capacity && !self.0.contains_key(&names) {
            names = (
                "others".to_owned(),
                String::new(),
                String::new(),
                Bytes::new(),
            );
        }
        let sum = self.0.entry(names).or_default();
        sum.requests += row.requests;
        sum.waiting += row.waiting;
        sum.errors += row.errors;
        sum.received_bytes += row.received_bytes;
        sum.sent_bytes += row.sent_bytes;
        sum.micros += row.micros;
        sum.slowest_micros = sum.slowest_micros.max(row.slowest_micros);
    }

    pub(super) fn heaviest_first(self) -> Vec<TrafficRow> {
        let rows = self.0.into_iter();
        let rows = rows.map(|((client, address, method, prefix), sum)| TrafficRow {
            client,
            address,
            method,
            prefix,
            ..sum
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by_key(|it| {
            Reverse(load(
                it.requests + it.waiting,
                it.received_bytes + it.sent_bytes,
            ))
        });
        rows
    }
}

fn take_names(row: &mut TrafficRow) -> (String, String, String, Bytes) {
    use std::mem::take;
    (
        take(&mut row.client),
        take(&mut row.address),
        take(&mut row.method),
        take(&mut row.prefix),
    )
}

/// Joins the observations of several members.
pub fn summarize(members: impl IntoIterator<Item = TrafficResponse>) -> TrafficResponse {
    let (mut flows, mut keys, mut window_millis) = (Vec::new(), BTreeMap::<_, u64>::new(), 0);
    for member in members {
        window_millis = member.window_millis.max(window_millis);
        flows.extend(member.flows);
        for hot in member.keys {
            *keys.entry(hot.key).or_default() += hot.requests;
        }
    }
    let sums = |has_client: bool, has_method: bool, has_prefix: bool| {
        let mut rows = Rows::default();
        for mut row in flows.iter().cloned() {
            let (client, address, method, prefix) = take_names(&mut row);
            if has_client {
                (row.client, row.address) = (client, address);
            }
            row.method = if has_method { method } else { String::new() };
            row.prefix = if has_prefix { prefix } else { Bytes::new() };
            rows.add(row, usize::MAX);
        }
        Vec::from_iter(rows.heaviest_first().into_iter().take(ROWS_MAX))
    };
    let mut keys = Vec::from_iter(
        keys.into_iter()
            .map(|(key, requests)| HotKey { key, requests }),
    );
    keys.sort_by_key(|it| Reverse(it.requests));
    TrafficResponse {
        window_millis,
        flows: sums(true, true, true),
        clients: sums(true, false, false),
        methods: sums(false, true, false),
        prefixes: sums(false, false, true),
        total: Some(sums(false, false, false).pop().unwrap_or_default()),
        keys,
        silent_members: Vec::new(),
    }
}
