//! Simulates the StatefulSet controller with the pod management policy `Parallel`, and the DNS
//! records of its headless service.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use super::manifests::{DOMAIN, Manifests, NAME, helm, text};
use super::{kubelet::Kubelet, scale_api};
use crate::network::{CLIENTS, Network, Protocol, links::Rule};
use crate::{http, process::Process, wait};
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use std::time::{Duration, Instant};
use std::{fs, path::PathBuf};

/// How long a test waits for a step such as a rollout. The steps take seconds on an idle machine,
/// but much longer on a busy one.
pub const LIMIT: Duration = Duration::from_secs(120);
/// Number of pod addresses. A new pod gets the address that has been free the longest. With so few
/// addresses, a pod often gets one that another pod had before.
const HOSTS: u8 = 5;

struct Pod {
    host: u8,
    template: Value,
    /// `None` until the container starts.
    process: Option<Process>,
    is_terminating: bool,
}

/// A StatefulSet and its pods. The controller runs only while a test waits for something.
pub struct StatefulSet {
    pods: BTreeMap<usize, Pod>,
    /// The files of the pods.
    pub kubelet: Kubelet,
    network: Arc<Network>,
    manifests: Manifests,
    replicas: Arc<AtomicUsize>,
    free_hosts: VecDeque<u8>,
    /// For each ordinal, the earliest time at which its pod is scheduled or its container restarts.
    delays: BTreeMap<usize, Instant>,
}

impl StatefulSet {
    /// Runs a scenario in a new network. The scenario starts with no pods.
    pub fn run(scenario: impl FnOnce(&mut Self) + Send) {
        if helm().is_none() {
            return;
        }
        let ran = Network::run(Protocol::Ipv4, HOSTS, 1, |network| {
            let replicas = Arc::<AtomicUsize>::default();
            scenario(&mut Self {
                pods: BTreeMap::new(),
                kubelet: scale_api::serve(&network.address(CLIENTS), replicas.clone()),
                network: network.clone(),
                manifests: Manifests::default(),
                replicas,
                free_hosts: (1..=HOSTS).collect(),
                delays: BTreeMap::new(),
            });
        });
        ran.unwrap_or_else(|why| Network::missing(&why));
    }

    /// `helm upgrade --install --set VALUES`, by default with three replicas and no authentication.
    pub fn install(&mut self, values: &str) {
        let manifests = Manifests::render(&[
            "--set",
            "replicaCount=3,auth.rbac.create=false",
            "--set",
            values,
        ]);
        self.apply(manifests.expect("the chart renders"));
    }

    /// `kubectl apply`.
    pub fn apply(&mut self, manifests: Manifests) {
        let set = manifests.one("StatefulSet");
        assert_eq!(set["metadata"]["name"], NAME);
        assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");
        self.scale(set["spec"]["replicas"].as_u64().expect("a number") as usize);
        self.kubelet.add_secrets(&manifests);
        self.manifests = manifests;
    }

    /// `kubectl scale`.
    pub fn scale(&mut self, replicas: usize) {
        self.replicas.store(replicas, Relaxed);
    }

    /// The intended number of pods.
    pub fn replicas(&self) -> usize {
        self.replicas.load(Relaxed)
    }

    /// Delays the creation of a pod, or the next start of its container.
    pub fn delay(&mut self, ordinal: usize, time: Duration) {
        self.delays.insert(ordinal, Instant::now() + time);
    }

    /// Kills a container. The pod keeps its address.
    pub fn kill(&mut self, ordinal: usize) {
        self.pods
            .entry(ordinal)
            .and_modify(|pod| pod.process = None);
    }

    /// Waits until a container exits by itself.
    pub fn wait_exit(&mut self, ordinal: usize) {
        let process = self
            .pods
            .get_mut(&ordinal)
            .and_then(|pod| pod.process.take());
        process.expect("the container was started").wait_end(LIMIT);
    }

    /// Deletes a pod without a grace period.
    pub fn delete(&mut self, ordinal: usize) {
        self.free_hosts
            .extend(self.pods.remove(&ordinal).map(|pod| pod.host));
        let empty_dirs = self.kubelet.dir(&format!("empty/{NAME}-{ordinal}"));
        fs::remove_dir_all(empty_dirs).expect("they are ours");
        self.publish_names();
    }

    /// Deletes a pod and its volume.
    pub fn wipe(&mut self, ordinal: usize) {
        self.delete(ordinal);
        fs::remove_dir_all(self.volume(ordinal)).expect("it is ours");
    }

    /// The directory of a pod's volume.
    pub fn volume(&self, ordinal: usize) -> PathBuf {
        self.kubelet.dir(&format!("claims/data-{NAME}-{ordinal}"))
    }

    /// The combined log of all pods that have had this ordinal.
    pub fn log(&self, ordinal: usize) -> String {
        self.kubelet.log(&format!("{NAME}-{ordinal}"))
    }

    /// How often all pods together have logged a text.
    pub fn logged(&self, text: &str) -> usize {
        (0..HOSTS.into())
            .map(|ordinal| self.log(ordinal).matches(text).count())
            .sum()
    }

    /// The address of a pod.
    pub fn address(&self, ordinal: usize) -> String {
        self.network.address(self.pods[&ordinal].host)
    }

    /// All addresses that pods can have.
    pub fn addresses(&self) -> Vec<String> {
        (1..=HOSTS).map(|host| self.network.address(host)).collect()
    }

    /// Cuts a pod off from the others for a time. Clients still reach it.
    pub fn isolate(&mut self, ordinal: usize, time: Duration) {
        for host in 1..=HOSTS {
            self.network
                .links()
                .set_both(self.pods[&ordinal].host, host, Rule::CUT);
        }
        self.run_for(time);
        self.network.links().heal();
    }

    /// Whether a pod passes its `readinessProbe` or `livenessProbe`.
    pub fn passes(&self, ordinal: usize, probe: &str) -> bool {
        self.pods.get(&ordinal).is_some_and(|pod| {
            let get = &pod.template["spec"]["containers"][0][probe]["httpGet"];
            let endpoint = format!("{}:{}", self.address(ordinal), get["port"]);
            !pod.is_terminating
                && http::get(&endpoint, text(&get["path"])).is_ok_and(|page| page.status == 200)
        })
    }

    /// Runs the controller until a condition holds.
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        wait::until(what, LIMIT, || {
            self.reconcile();
            holds(self).then_some(())
        });
    }

    /// Runs the controller for a time.
    pub fn run_for(&mut self, time: Duration) {
        let begun = Instant::now();
        self.until("the time has passed", |_| begun.elapsed() >= time);
    }

    /// `kubectl rollout status`: waits until exactly the intended pods exist, and all are up to
    /// date and ready.
    pub fn roll_out(&mut self) {
        self.until("all pods are ready", |set| {
            let is_done = |(ordinal, pod): (&usize, &Pod)| {
                pod.template == *set.template() && set.passes(*ordinal, "readinessProbe")
            };
            set.pods.keys().copied().eq(0..set.replicas()) && set.pods.iter().all(is_done)
        });
    }

    /// `kubectl exec` in the first pod. Returns whether the command succeeded, and its standard error.
    pub fn exec(&self, command: &str) -> (bool, String) {
        let mut spec = self.template()["spec"].clone();
        spec["containers"][0]["command"] = command.split(' ').collect();
        self.complete(&spec)
    }

    /// `helm test`, which must succeed.
    pub fn helm_test(&self) {
        let (passed, log) = self.complete(&self.manifests.one("Pod")["spec"]);
        assert!(passed, "{log}");
    }

    fn complete(&self, spec: &Value) -> (bool, String) {
        let network = self.network.namespace(self.pods[&0].host);
        let before = self.kubelet.log("job").len();
        let status = self
            .kubelet
            .start(spec, "job", &self.address(0), Some(network))
            .wait_end(LIMIT);
        (status.success(), self.kubelet.log("job").split_off(before))
    }

    fn template(&self) -> &Value {
        &self.manifests.one("StatefulSet")["spec"]["template"]
    }

    fn reconcile(&mut self) {
        self.delays.retain(|_, until| Instant::now() < *until);
        for ordinal in 0..HOSTS.into() {
            if let Some(pod) = self.pods.get(&ordinal)
                && pod.process.as_ref().is_some_and(Process::has_ended)
            {
                assert!(pod.is_terminating, "pod {ordinal} has crashed");
                self.delete(ordinal);
            }
            if ordinal >= self.replicas() {
                self.terminate(ordinal);
            } else if !self.delays.contains_key(&ordinal) {
                self.start(ordinal);
            }
        }
        // A rolling update goes from the last pod to the first, and waits for each.
        let mut pods = self.pods.range(..self.replicas());
        if let Some((&next, _)) = pods.rfind(|(_, pod)| pod.template != *self.template())
            && (next + 1..self.replicas()).all(|ordinal| self.passes(ordinal, "readinessProbe"))
        {
            self.terminate(next);
        }
    }

    fn start(&mut self, ordinal: usize) {
        if !self.pods.contains_key(&ordinal) {
            let host = self.free_hosts.pop_front().expect("an address is free");
            let template = self.template().clone();
            self.pods.insert(
                ordinal,
                Pod {
                    host,
                    template,
                    process: None,
                    is_terminating: false,
                },
            );
            self.publish_names();
        }
        let (name, address) = (format!("{NAME}-{ordinal}"), self.address(ordinal));
        let pod = self.pods.get_mut(&ordinal).expect("it was just created");
        let network = Some(self.network.namespace(pod.host));
        pod.process.get_or_insert_with(|| {
            self.kubelet
                .start(&pod.template["spec"], &name, &address, network)
        });
    }

    fn terminate(&mut self, ordinal: usize) {
        let Some(pod) = self
            .pods
            .get_mut(&ordinal)
            .filter(|pod| !pod.is_terminating)
        else {
            return;
        };
        let Some(process) = &pod.process else {
            return self.delete(ordinal);
        };
        pod.is_terminating = true;
        // SAFETY: the call takes only numbers, and the child has not been reaped.
        unsafe { libc::kill(process.pid().cast_signed(), libc::SIGTERM) };
    }

    /// Writes the pods' DNS names to `hosts`. The file also has the alias `etcd`, because the
    /// docker compose file uses that service name.
    fn publish_names(&self) {
        let line = |ordinal: &usize| {
            format!(
                "{} {NAME}-{ordinal}.{DOMAIN} {DOMAIN} etcd\n",
                self.address(*ordinal)
            )
        };
        self.kubelet.write(
            "etc",
            "hosts",
            self.pods.keys().map(line).collect::<String>(),
        );
    }
}
