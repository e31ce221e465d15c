//! What the releases in one Kubernetes cluster share: addresses, DNS and the API server.

use super::{
    kubelet::Kubelet,
    scale_api::{self, Scales},
};
use crate::network::{CLIENTS, Network};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

pub struct Site {
    pub network: Arc<Network>,
    pub kubelet: Arc<Kubelet>,
    /// The number of pod addresses.
    pub hosts: u8,
    scales: Scales,
    free_hosts: Mutex<VecDeque<u8>>,
    /// The lines of `/etc/hosts` for each StatefulSet.
    records: Mutex<BTreeMap<String, String>>,
}

impl Site {
    pub fn new(network: &Arc<Network>, hosts: u8) -> Arc<Self> {
        let scales = Scales::default();
        Arc::new(Self {
            kubelet: Arc::new(scale_api::serve(&network.address(CLIENTS), &scales)),
            network: network.clone(),
            hosts,
            scales,
            free_hosts: Mutex::new((1..=hosts).collect()),
            records: Mutex::default(),
        })
    }

    /// The unused addresses. A new pod gets the first, which has been free the longest.
    pub fn free_hosts(&self) -> MutexGuard<'_, VecDeque<u8>> {
        self.free_hosts.lock().expect("no holder panics")
    }

    /// Sets the API server's response for a StatefulSet; `None` for no response.
    pub fn publish_scale(&self, name: &str, replicas: Option<usize>) {
        let mut scales = self.scales.lock().expect("no holder panics");
        scales.remove(name);
        scales.extend(replicas.map(|it| (name.to_owned(), it)));
    }

    pub fn publish_records(&self, name: &str, lines: String) {
        let mut records = self.records.lock().expect("no holder panics");
        records.insert(name.to_owned(), lines);
        self.kubelet.write(
            "etc",
            "hosts",
            records.values().cloned().collect::<String>(),
        );
    }
}
