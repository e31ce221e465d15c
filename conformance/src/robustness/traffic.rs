//! The workers: clients that read and write, one operation at a time, and record the responses.

use super::operation::{Change, Guard, OpRequest, OpResult, Operation, PREFIX, Put};
use super::record::Record;
use super::requests;
use crate::client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// Number of keys. It is small, so that clients conflict.
const KEYS: u32 = 8;
/// Time limit of an operation. After that, its outcome stays unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(600);
/// Maximum pause between two operations.
const PAUSE_MS: u64 = 25;
/// Time to live of a lease in seconds. It is longer than a run, so that no lease expires.
const TTL: i64 = 600;
/// A read of a past revision goes at most this far back from the newest revision. Some of the
/// revisions in that range are compacted.
const PAST: i64 = 100;
/// One in this many reads of a past revision asks for a future revision instead.
const FUTURE_RATIO: u32 = 8;
/// A read of a future revision points at most this far beyond the newest revision. Some of those
/// revisions exist by the time the request is executed.
const FUTURE: i64 = 10;

/// A client that reads and writes.
pub struct Worker {
    client: Client,
    member: usize,
    number: u32,
    rng: StdRng,
    record: Arc<Record>,
    drawn: u32,
    /// The ID of the lease that this client currently uses, or 0 for none.
    lease: i64,
    leases: i64,
    /// The mod revision that this client last read for each key. Conditions of transactions use it.
    seen: [i64; KEYS as usize],
}

impl Worker {
    /// Creates a client that sends all its requests to one member.
    #[must_use]
    pub fn new(client: Client, member: usize, seed: u64, record: Arc<Record>) -> Self {
        let number = record.new_client();
        Self {
            client,
            member,
            number,
            rng: StdRng::seed_from_u64(seed ^ (u64::from(number) << 32)),
            record,
            drawn: 0,
            lease: 0,
            leases: i64::from(number) * 100_000,
            seen: [0; KEYS as usize],
        }
    }

    /// Sends operations until the run ends.
    pub async fn run(mut self) {
        while !self.record.stop.load(Ordering::Relaxed) {
            self.step().await;
            let pause = self.rng.random_range(0..PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    async fn step(&mut self) {
        let (ask, local) = self.draw();
        let changes_lease = matches!(ask, OpRequest::Grant { .. } | OpRequest::Revoke { .. });
        self.ask(ask, local).await;
        if changes_lease && self.observes_leases() {
            let ask = self.observe_lease();
            self.ask(ask, false).await;
        }
    }

    /// Executes and records an operation. Returns the response, or an empty response if the request
    /// times out.
    ///
    /// # Panics
    /// Never.
    pub async fn ask(&mut self, ask: OpRequest, local: bool) -> OpResult {
        let call = self.record.now();
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, self.send(&ask, local)).await;
        let told = match answer {
            Ok(Ok(told)) => told,
            // The request had no effect, and the response needs no check.
            Ok(Err(status)) if requests::had_no_effect(&ask, &status) => {
                return OpResult::default();
            }
            Ok(Err(status)) => {
                requests::refusal(&status).map_or_else(OpResult::default, OpResult::refused)
            }
            Err(_) => OpResult::default(),
        };
        self.learn(&ask, &told);
        let back = if told.known { self.record.now() } else { 0 };
        let operation = Operation {
            client: self.number,
            member: self.member,
            local,
            call,
            back,
            ask,
            told: told.clone(),
        };
        if !operation.told.known {
            // An operation without a response may still be executed later. A client's operations
            // must not overlap, so the worker continues under a new client number.
            self.number = self.record.new_client();
        }
        let mut operations = self.record.operations.lock().expect("no holder panics");
        operations.push(operation);
        told
    }

    fn draw(&mut self) -> (OpRequest, bool) {
        self.drawn += 1;
        let nth = self.rng.random_range(0..KEYS);
        let key = name(nth);
        match self.rng.random_range(0..123) {
            0..22 => (OpRequest::Read { key, prefix: false }, false),
            22..30 => (
                OpRequest::Read {
                    key: PREFIX.into(),
                    prefix: true,
                },
                false,
            ),
            30..42 => (
                OpRequest::Read {
                    key: PREFIX.into(),
                    prefix: true,
                },
                true,
            ),
            42..66 => (self.write(None, vec![nth], Vec::new(), None), false),
            66..80 => {
                let modified = self.seen[nth as usize];
                let guard = Some(Guard { key, modified });
                (self.write(guard, vec![nth], Vec::new(), None), false)
            }
            80..90 => {
                let others = vec![nth, (nth + 1) % KEYS];
                let gone = vec![name((nth + 2) % KEYS)];
                (self.write(None, others, gone, None), false)
            }
            90..94 => (self.write(None, Vec::new(), vec![key], None), false),
            94..98 => (OpRequest::Past(self.past()), false),
            98..103 => (OpRequest::Past(self.past()), true),
            103..105 if !self.record.has_older_etcd.load(Ordering::Relaxed) => {
                let past = Some(self.past());
                (self.write(None, vec![nth], Vec::new(), past), false)
            }
            105..108 => {
                self.leases += 1;
                (OpRequest::Grant { lease: self.leases }, false)
            }
            108..111 if self.lease != 0 => {
                let lease = std::mem::take(&mut self.lease);
                (OpRequest::Revoke { lease }, false)
            }
            111.. if self.observes_leases() => (self.observe_lease(), false),
            _ => (OpRequest::Read { key, prefix: false }, false),
        }
    }

    /// A deposed etcd leader answers renewals and queries from its outdated state.
    fn observes_leases(&self) -> bool {
        !self.record.has_etcd.load(Ordering::Relaxed)
    }

    /// Draws a request for the lease about which a member is most likely to be wrong.
    fn observe_lease(&mut self) -> OpRequest {
        let lease = self.record.changed_lease.load(Ordering::Relaxed);
        if self.rng.random_ratio(2, 3) {
            OpRequest::Renew { lease }
        } else {
            OpRequest::TimeToLive { lease }
        }
    }

    fn write(
        &mut self,
        guard: Option<Guard>,
        puts: Vec<u32>,
        deletes: Vec<String>,
        past: Option<i64>,
    ) -> OpRequest {
        let leased = self.rng.random_ratio(1, 4);
        let (number, drawn, lease) = (self.number, self.drawn, self.lease);
        let mut put = |nth: &u32| {
            let usual = format!("{number}-{drawn}-{nth}");
            Put {
                key: name(*nth),
                value: self.record.values.draw(&mut self.rng, usual),
                lease: if leased { lease } else { 0 },
            }
        };
        OpRequest::Write(Change {
            guard,
            puts: puts.iter().map(&mut put).collect(),
            deletes,
            past,
        })
    }

    /// Draws a past revision, or sometimes a future one.
    fn past(&mut self) -> i64 {
        let newest = self.record.newest();
        if self.rng.random_ratio(1, FUTURE_RATIO) {
            return newest + self.rng.random_range(1..=FUTURE);
        }
        (newest - self.rng.random_range(0..PAST)).max(1)
    }

    fn learn(&mut self, ask: &OpRequest, response: &OpResult) {
        self.record.observe_revision(response.revision);
        if let OpRequest::Grant { lease } | OpRequest::Revoke { lease } = ask {
            self.record.changed_lease.store(*lease, Ordering::Relaxed);
        }
        if let (OpRequest::Grant { lease }, true) = (ask, response.known) {
            self.lease = *lease;
        }
        if ask.past().is_some() {
            return;
        }
        for row in &response.rows {
            if let Some(nth) = row
                .key
                .strip_prefix(PREFIX)
                .and_then(|n| n.parse::<usize>().ok())
            {
                self.seen[nth] = row.modified;
            }
        }
    }

    async fn send(&mut self, ask: &OpRequest, local: bool) -> Result<OpResult, Status> {
        match ask {
            OpRequest::Read { key, prefix } => {
                self.read(requests::read(key, *prefix, 0), local).await
            }
            OpRequest::Past(revision) => {
                let request = requests::read(PREFIX, true, *revision);
                self.read(request, local).await
            }
            OpRequest::Grant { lease } => {
                let request = pb::LeaseGrantRequest {
                    ttl: TTL,
                    id: *lease,
                };
                let reply = self.client.lease.lease_grant(request).await?.into_inner();
                Ok(requests::told(reply.header))
            }
            OpRequest::Revoke { lease } => {
                let request = pb::LeaseRevokeRequest { id: *lease };
                let reply = self.client.lease.lease_revoke(request).await?.into_inner();
                Ok(requests::told(reply.header))
            }
            OpRequest::Renew { lease } => self.renew(*lease).await,
            OpRequest::TimeToLive { lease } => self.time_to_live(*lease).await,
            OpRequest::Write(change) => self.change(change).await,
        }
    }

    async fn renew(&mut self, id: i64) -> Result<OpResult, Status> {
        let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
        let replies = self.client.lease.lease_keep_alive(request).await?;
        let reply = replies.into_inner().message().await?;
        let reply = reply.ok_or_else(|| Status::unavailable("the stream has ended"))?;
        Ok(OpResult {
            succeeded: reply.ttl > 0,
            ..requests::told(reply.header)
        })
    }

    async fn time_to_live(&mut self, id: i64) -> Result<OpResult, Status> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let reply = self.client.lease.lease_time_to_live(request).await?;
        let reply = reply.into_inner();
        Ok(OpResult {
            succeeded: reply.ttl > 0,
            ..requests::told(reply.header)
        })
    }

    async fn read(&mut self, request: pb::RangeRequest, local: bool) -> Result<OpResult, Status> {
        let request = pb::RangeRequest {
            serializable: local,
            ..request
        };
        let reply = self.client.kv.range(request).await?.into_inner();
        Ok(OpResult {
            rows: requests::rows(&reply),
            ..requests::told(reply.header)
        })
    }

    /// Sends a put or a delete request if that is sufficient, otherwise a transaction.
    async fn change(&mut self, change: &Change) -> Result<OpResult, Status> {
        let kv = &mut self.client.kv;
        let plain = change.guard.is_none() && change.past.is_none();
        match (&change.puts[..], &change.deletes[..]) {
            ([one], []) if plain => {
                let reply = kv.put(requests::put(one)).await?.into_inner();
                Ok(requests::told(reply.header))
            }
            ([], [key]) if plain => {
                let reply = kv.delete_range(requests::delete(key)).await?.into_inner();
                Ok(OpResult {
                    deleted: reply.deleted,
                    ..requests::told(reply.header)
                })
            }
            _ => {
                let request = requests::transaction(change, PREFIX);
                let reply = kv.txn(request).await?.into_inner();
                Ok(requests::of_transaction(&reply))
            }
        }
    }
}

fn name(nth: u32) -> String {
    format!("{PREFIX}{nth}")
}
