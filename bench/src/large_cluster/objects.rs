//! The objects of a large Kubernetes cluster, and the order in which they change.
//!
//! The proportions and sizes of the objects are estimates for a cluster of 5,000 nodes. Each node
//! renews its lease every ten seconds, which accounts for a quarter of the 2,000 changes a second.

use crate::load;
use bytes::Bytes;
use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};
use sternpost_conformance::client::Client;
use sternpost_conformance::work::content::{Content, Kind};
use sternpost_proto::etcdserverpb as pb;

/// Number of namespaces. The benchmark opens one watch on each namespace's pods.
pub const NAMESPACES: u64 = 5000;

/// The values of each size repeat after this many bytes, which is more than any compression looks at.
/// Generating each value would take more CPU time than the server needs to store it.
const DISTINCT_BYTES: usize = 16 << 20;

/// The values, by their size. Each is generated on first use.
static VALUES: LazyLock<HashMap<usize, Vec<OnceLock<Vec<u8>>>>> = LazyLock::new(|| {
    let sizes = RESOURCES
        .into_iter()
        .chain([&NODES])
        .flat_map(|it| it.sizes);
    let slots = |&bytes| (bytes, vec![OnceLock::new(); DISTINCT_BYTES / bytes]);
    sizes.map(slots).collect()
});

fn value(bytes: usize, number: u64) -> &'static [u8] {
    let content = Content {
        kind: Kind::Json,
        bytes,
        seed: bytes as u64,
    };
    let values = &VALUES[&bytes];
    let nth = number % values.len() as u64;
    values[nth as usize].get_or_init(|| content.value(nth))
}

/// A kind of object.
pub struct Resource {
    name: &'static str,
    /// Its share of all objects, in thousandths. Zero means that each namespace has one object of
    /// this kind.
    objects: u64,
    /// Its share of the changes, in hundredths.
    changes: u64,
    /// Object sizes in bytes. The objects cycle through this list.
    sizes: &'static [usize],
}

pub const PODS: Resource = Resource {
    name: "pods",
    objects: 300,
    changes: 38,
    sizes: &[4000, 6000, 8000, 14_000],
};
pub const CONFIG_MAPS: Resource = Resource {
    name: "configmaps",
    objects: 100,
    changes: 2,
    sizes: &[500, 800, 1000, 1500, 2000, 3000, 6000, 50_000],
};
pub const EVENTS: Resource = Resource {
    name: "events",
    objects: 600,
    changes: 35,
    sizes: &[600, 800],
};
pub const LEASES: Resource = Resource {
    name: "leases",
    objects: 0,
    changes: 25,
    sizes: &[500],
};
/// Only the replay in `kubernetes` has nodes.
pub const NODES: Resource = Resource {
    name: "minions",
    objects: 0,
    changes: 0,
    sizes: &[8000, 14_000],
};
pub const RESOURCES: [&Resource; 4] = [&PODS, &CONFIG_MAPS, &EVENTS, &LEASES];

impl Resource {
    /// The number of objects of this kind in a cluster with `all` objects in total.
    pub fn count(&self, all: u64) -> u64 {
        (all * self.objects / 1000).max(NAMESPACES)
    }

    /// Builds the range request for objects of this kind, in one namespace or in all namespaces.
    pub fn range(&self, namespace: Option<u64>) -> pb::RangeRequest {
        let folder = namespace.map(|number| format!("/team-{number:04}"));
        let folder = format!("/registry/{}{}", self.name, folder.unwrap_or_default());
        pb::RangeRequest {
            key: format!("{folder}/").into(),
            range_end: format!("{folder}0").into(),
            ..Default::default()
        }
    }

    /// The key of an object.
    pub fn key(&self, object: u64) -> Bytes {
        let (namespace, nth) = (object % NAMESPACES, object / NAMESPACES);
        format!("/registry/{}/team-{namespace:04}/app-{nth:07}", self.name).into()
    }

    /// Builds the put for an object. The value begins with the number `change`, from which a
    /// watcher computes when the put was scheduled to be sent.
    pub fn put(&self, object: u64, change: u64) -> pb::PutRequest {
        let (namespace, nth) = (object % NAMESPACES, object / NAMESPACES);
        let bytes = self.sizes[(namespace + nth) as usize % self.sizes.len()];
        let value = value(bytes, object.wrapping_add(change));
        pb::PutRequest {
            key: self.key(object),
            value: [&change.to_be_bytes()[..], value].concat().into(),
            ..Default::default()
        }
    }
}

/// Writes all objects of a cluster with `all` objects. Returns their size in GB.
pub async fn load_all(client: &Client, all: u64) -> f64 {
    let mut loaded_gb = 0.0;
    for resource in RESOURCES {
        let make = move |object| resource.put(object, u64::MAX);
        loaded_gb += load::in_transactions(client, resource.count(all), make).await as f64 / 1e9;
        println!("{loaded_gb:.1} GB loaded");
    }
    loaded_gb
}

/// Builds change number `number`: a put to a pseudo-random object.
pub fn change(all: u64, number: u64) -> pb::PutRequest {
    let random = number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 16;
    let mut below = 0;
    let resource = RESOURCES.into_iter().find(|resource| {
        below += resource.changes;
        random % 100 < below
    });
    let resource = resource.expect("the shares add up to 100");
    resource.put(random / 100 % resource.count(all), number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_have_the_shares_of_their_resources() {
        let changes: Vec<_> = (0..2000).map(|number| change(100_000, number)).collect();
        for resource in RESOURCES {
            let range = resource.range(None);
            let inside = |put: &&pb::PutRequest| (&range.key..&range.range_end).contains(&&put.key);
            let count = changes.iter().filter(inside).count() as u64;
            assert!(count.abs_diff(resource.changes * 20) < 60, "{count}");
        }
    }
}
