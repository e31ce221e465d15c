//! A client that writes consecutive numbers, either as the value of a key or as part of lease IDs.
//! No other client uses that key or those leases. After the server restarts, the client checks that
//! the server still has the last acknowledged number.

use crate::client::Client;
use std::sync::atomic::{AtomicU64, Ordering};
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// Time to live of the leases: longer than a suite takes.
const LEASE_TTL_SECS: i64 = 1_000_000;

/// The kind of item that a client writes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item {
    /// A key, whose value is the number.
    Key,
    /// A lease, whose ID contains the number. Leases don't change the revision of the store.
    Lease,
}

/// Tracks the numbers that one client has written.
#[derive(Debug)]
pub(super) struct Acked {
    item: Item,
    writer: usize,
    /// The last number that was acknowledged.
    acked: AtomicU64,
    /// The last number that was sent.
    sent: AtomicU64,
}

impl Acked {
    pub(super) fn new(item: Item, writer: usize) -> Self {
        Self {
            item,
            writer,
            acked: AtomicU64::new(0),
            sent: AtomicU64::new(0),
        }
    }

    /// The last number that was acknowledged.
    pub(super) fn last(&self) -> u64 {
        self.acked.load(Ordering::SeqCst)
    }

    /// Writes `count` times, or until a request fails because the server has ended. The failed
    /// write may still have been applied.
    pub(super) async fn write(&self, mut client: Client, count: u64) {
        for _ in 0..count {
            let number = self.sent.fetch_add(1, Ordering::SeqCst) + 1;
            let written = match self.item {
                Item::Key => self.put(&mut client, number).await,
                Item::Lease => self.grant(&mut client, number).await,
            };
            if written.is_err() {
                return;
            }
        }
    }

    async fn put(&self, client: &mut Client, number: u64) -> Result<(), Status> {
        let put = pb::PutRequest {
            key: self.key().into(),
            value: number.to_string().into(),
            ..Default::default()
        };
        client.kv.put(put).await?;
        self.acked.store(number, Ordering::SeqCst);
        Ok(())
    }

    /// Grants the next lease, then revokes the previous lease.
    async fn grant(&self, client: &mut Client, number: u64) -> Result<(), Status> {
        let grant = pb::LeaseGrantRequest {
            id: self.lease(number),
            ttl: LEASE_TTL_SECS,
        };
        client.lease.lease_grant(grant).await?;
        let before = self.acked.swap(number, Ordering::SeqCst);
        if before > 0 {
            let id = self.lease(before);
            let revoke = pb::LeaseRevokeRequest { id };
            client.lease.lease_revoke(revoke).await?;
        }
        Ok(())
    }

    /// Checks that the server has the last acknowledged number, or a later number that was sent.
    ///
    /// # Panics
    /// When the server has any other number.
    pub(super) async fn check(&self, client: &mut Client, by: &str) {
        let kvs = self.read(client).await;
        let found = match self.item {
            Item::Key => kvs.first().map_or(0, |kv| {
                let value = String::from_utf8_lossy(&kv.value);
                value.parse().expect("a number")
            }),
            // The linearizable read above ensures that the member's list of leases is up to date.
            Item::Lease => self.newest_lease(client).await,
        };
        let (acked, sent) = (self.last(), self.sent.load(Ordering::SeqCst));
        assert!(
            (acked..=sent).contains(&found),
            "{by} has {found} for client {}, but {acked} was acknowledged and {sent} sent",
            self.writer
        );
    }

    async fn read(&self, client: &mut Client) -> Vec<sternpost_proto::mvccpb::KeyValue> {
        let range = pb::RangeRequest {
            key: self.key().into(),
            ..Default::default()
        };
        let found = client.kv.range(range).await.expect("the member responds");
        found.into_inner().kvs
    }

    async fn newest_lease(&self, client: &mut Client) -> u64 {
        let leases = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await;
        let leases = leases.expect("the member responds").into_inner().leases;
        let first = self.lease(0);
        let numbers = leases.iter().filter_map(|lease| {
            let number = u64::try_from(lease.id - first).ok()?;
            (number >> 32 == 0).then_some(number)
        });
        numbers.max().unwrap_or(0)
    }

    fn key(&self) -> String {
        format!("hands/{}", self.writer)
    }

    fn lease(&self, number: u64) -> i64 {
        let id = ((self.writer as u64 + 1) << 32) + number;
        i64::try_from(id).expect("writers are few")
    }
}
