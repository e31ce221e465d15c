//! Lease writes that set up a cluster for a suite. They follow a start or a pause of members, so an
//! election may interrupt them, and they are repeated.

use super::{Cluster, START_LIMIT};
use crate::wait;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

impl Cluster {
    pub(super) async fn grant_lease(&self, nth: usize, id: i64) {
        let request = pb::LeaseGrantRequest { id, ttl: 60 };
        wait::until_async("a lease is granted", START_LIMIT, || async {
            let result = self.client(nth).lease.lease_grant(request).await;
            is_done(result, "lease already exists").then_some(())
        })
        .await;
    }

    pub(super) async fn revoke_lease(&self, nth: usize, id: i64) {
        let request = pb::LeaseRevokeRequest { id };
        wait::until_async("a lease is revoked", START_LIMIT, || async {
            let result = self.client(nth).lease.lease_revoke(request).await;
            is_done(result, "lease not found").then_some(())
        })
        .await;
    }
}

/// `repeated` is the error that shows that an earlier attempt took effect.
fn is_done<T>(result: Result<T, Status>, repeated: &str) -> bool {
    let Err(status) = result else { return true };
    println!("a lease write of the setup failed: {status}");
    let is_done = status.message().contains(repeated);
    let may_pass = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded);
    assert!(is_done || may_pass, "{status}");
    is_done
}
