//! Simulates the StatefulSet controller with the pod management policy `Parallel`, and the DNS
//! records of its headless service.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use super::manifests::{DOMAIN, Manifests, NAME, helm, text};
use super::{kubelet::Kubelet, site::Site};
use crate::network::{Network, Protocol, links::Rule};
use crate::{http, process::Process, wait};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, net::TcpStream, path::PathBuf};

/// How long a test waits for a step such as a rollout. The steps take seconds on an idle machine,
/// but much longer on a busy one.
pub const LIMIT: Duration = Duration::from_secs(120);
/// Kubernetes kills a container this long after SIGTERM.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// The largest release. It has no spare addresses, so a pod often gets one that another had before.
const PODS: u8 = 5;
/// The pause between two checks of a condition. Failing probes cost the pods CPU time.
const CHECK_PAUSE: Duration = Duration::from_millis(100);

/// A failure of Kubernetes that affects one release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The DNS records don't change.
    StaleDns,
    /// This pod has no DNS records.
    PartialDns(usize),
    /// The API server doesn't report the scale.
    ApiServerDown,
    /// The pods below this ordinal are cut off from the others.
    Partition(usize),
}

struct Pod {
    host: u8,
    template: Value,
    /// `None` until the container starts.
    process: Option<Process>,
    /// The end of the grace period of a pod that is terminating.
    killed_at: Option<Instant>,
}

/// A StatefulSet and its pods. The controller runs only while a test waits for something.
pub struct StatefulSet {
    pods: BTreeMap<usize, Pod>,
    /// The files of the pods.
    pub kubelet: Arc<Kubelet>,
    site: Arc<Site>,
    name: String,
    manifests: Manifests,
    replicas: usize,
    faults: Vec<Fault>,
    /// For each ordinal, the earliest time at which its pod is scheduled or its container restarts.
    delays: BTreeMap<usize, Instant>,
}

impl StatefulSet {
    /// Runs a scenario in a new network. The scenario starts with no pods.
    pub fn run(scenario: impl FnOnce(&mut Self) + Send) {
        Self::run_all([NAME], |[mut set]| scenario(&mut set));
    }

    /// Runs a scenario with StatefulSets of these names, which share addresses and DNS.
    pub fn run_all<const N: usize>(names: [&str; N], scenario: impl FnOnce([Self; N]) + Send) {
        if helm().is_none() {
            return;
        }
        let hosts = PODS * N as u8;
        let ran = Network::run(Protocol::Ipv4, hosts, 1, |network| {
            let site = Site::new(network, hosts);
            scenario(names.map(|name| Self {
                pods: BTreeMap::new(),
                kubelet: site.kubelet.clone(),
                site: site.clone(),
                name: name.to_owned(),
                manifests: Manifests::default(),
                replicas: 0,
                faults: Vec::new(),
                delays: BTreeMap::new(),
            }));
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
        assert_eq!(set["metadata"]["name"], self.name);
        assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");
        self.scale(set["spec"]["replicas"].as_u64().expect("a number") as usize);
        self.kubelet.add_secrets(&manifests);
        self.manifests = manifests;
    }

    /// `kubectl scale`.
    pub fn scale(&mut self, replicas: usize) {
        self.replicas = replicas;
        self.publish();
    }

    /// The intended number of pods.
    pub fn replicas(&self) -> usize {
        self.replicas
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
        if let Some(host) = self.pods.remove(&ordinal).map(|pod| pod.host) {
            self.site.free_hosts().push_back(host);
            for other in 1..=self.site.hosts {
                self.site
                    .network
                    .links()
                    .set_both(host, other, Rule::default());
            }
        }
        let empty_dirs = self
            .kubelet
            .dir(&format!("empty/{}", self.pod_name(ordinal)));
        fs::remove_dir_all(empty_dirs).expect("they are ours");
        self.publish();
    }

    /// Deletes a pod and its volume.
    pub fn wipe(&mut self, ordinal: usize) {
        self.delete(ordinal);
        fs::remove_dir_all(self.volume(ordinal)).expect("it is ours");
    }

    /// The directory of a pod's volume.
    pub fn volume(&self, ordinal: usize) -> PathBuf {
        self.kubelet
            .dir(&format!("claims/data-{}", self.pod_name(ordinal)))
    }

    /// The combined log of all pods that have had this ordinal.
    pub fn log(&self, ordinal: usize) -> String {
        self.kubelet.log(&self.pod_name(ordinal))
    }

    /// How often all pods together have logged a text.
    pub fn logged(&self, text: &str) -> usize {
        (0..usize::from(PODS))
            .map(|ordinal| self.log(ordinal).matches(text).count())
            .sum()
    }

    /// The address of a pod.
    pub fn address(&self, ordinal: usize) -> String {
        self.site.network.address(self.pods[&ordinal].host)
    }

    /// All addresses that pods can have.
    pub fn addresses(&self) -> Vec<String> {
        (1..=self.site.hosts)
            .map(|host| self.site.network.address(host))
            .collect()
    }

    /// Cuts a pod off from the others for a time. Clients still reach it.
    pub fn isolate(&mut self, ordinal: usize, time: Duration) {
        for host in 1..=self.site.hosts {
            self.site
                .network
                .links()
                .set_both(self.pods[&ordinal].host, host, Rule::CUT);
        }
        self.run_for(time);
        self.site.network.links().heal();
    }

    /// Whether a pod passes its `readinessProbe` or `livenessProbe`.
    pub fn passes(&self, ordinal: usize, probe: &str) -> bool {
        self.pods.get(&ordinal).is_some_and(|pod| {
            let probe = &pod.template["spec"]["containers"][0][probe];
            let get = &probe["httpGet"];
            let endpoint = format!("{}:{}", self.address(ordinal), get["port"]);
            let request = http::Request {
                host: &endpoint,
                method: "GET",
                path: text(&get["path"]),
                headers: &[],
                body: "",
            };
            let send = |stream: TcpStream| {
                let seconds = probe["timeoutSeconds"].as_u64().unwrap_or(5);
                stream.set_read_timeout(Some(Duration::from_secs(seconds)))?;
                request.send(stream)
            };
            pod.killed_at.is_none()
                && http::connect(&endpoint)
                    .and_then(send)
                    .is_ok_and(|page| page.status == 200)
        })
    }

    /// Runs the controller until a condition holds.
    pub fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        wait::until(what, LIMIT, || {
            self.reconcile();
            std::thread::park_timeout(CHECK_PAUSE);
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
            set.is_updated() && set.ordinals().all(|it| set.passes(it, "readinessProbe"))
        });
    }

    /// Whether exactly the intended pods exist, and all have the current template.
    pub fn is_updated(&self) -> bool {
        self.ordinals().eq(0..self.replicas)
            && self
                .pods
                .values()
                .all(|pod| pod.killed_at.is_none() && pod.template == *self.template())
    }

    /// The ordinals of the pods that exist.
    pub fn ordinals(&self) -> impl Iterator<Item = usize> {
        self.pods.keys().copied()
    }

    /// The name of a pod.
    pub fn pod_name(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// `kubectl rollout restart`.
    pub fn restart(&mut self) {
        let set = self
            .manifests
            .0
            .iter_mut()
            .find(|it| it["kind"] == "StatefulSet");
        let template = &mut set.expect("it is installed")["spec"]["template"];
        template["metadata"]["annotations"]["restartedAt"] = format!("{:?}", Instant::now()).into();
    }

    /// Replaces the current faults.
    pub fn set_faults(&mut self, faults: Vec<Fault>) {
        self.faults = faults;
        self.publish();
    }

    /// Recreates a pod and the first pod of `other`, each at the address of the other, if both exist.
    pub fn swap_addresses(&mut self, ordinal: usize, other: &mut Self) {
        if self.pods.contains_key(&ordinal) && other.pods.contains_key(&0) {
            self.delete(ordinal);
            other.delete(0);
            self.site.free_hosts().rotate_right(2);
            other.start(0);
            self.start(ordinal);
        }
    }

    /// Calls `work` while a pod's container is suspended, so that its volume doesn't change.
    pub fn while_frozen(&self, ordinal: usize, work: impl FnOnce()) {
        let Some(process) = self.pods.get(&ordinal).and_then(|it| it.process.as_ref()) else {
            return work();
        };
        process.pause();
        wait::until("the container is suspended", LIMIT, || {
            let stat = fs::read_to_string(format!("/proc/{}/stat", process.pid())).ok()?;
            (stat.contains(") T ") || process.has_ended()).then_some(())
        });
        work();
        process.resume();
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
        let network = self.site.network.namespace(self.pods[&0].host);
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

    /// Runs the controller once.
    pub fn reconcile(&mut self) {
        self.delays.retain(|_, until| Instant::now() < *until);
        for ordinal in 0..usize::from(PODS) {
            if let Some(pod) = self.pods.get(&ordinal)
                && (pod.process.as_ref().is_some_and(Process::has_ended)
                    || pod.killed_at.is_some_and(|at| at <= Instant::now()))
            {
                assert!(pod.killed_at.is_some(), "pod {ordinal} has crashed");
                if pod.process.as_ref().is_some_and(|it| !it.has_ended()) {
                    println!(
                        "{} outlasted its grace period",
                        self.volume(ordinal).display()
                    );
                }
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
            let host = self
                .site
                .free_hosts()
                .pop_front()
                .expect("an address is free");
            let template = self.template().clone();
            self.pods.insert(
                ordinal,
                Pod {
                    host,
                    template,
                    process: None,
                    killed_at: None,
                },
            );
            self.publish();
        }
        let (name, address) = (self.pod_name(ordinal), self.address(ordinal));
        let pod = self.pods.get_mut(&ordinal).expect("it was just created");
        let network = Some(self.site.network.namespace(pod.host));
        pod.process.get_or_insert_with(|| {
            self.kubelet
                .start(&pod.template["spec"], &name, &address, network)
        });
    }

    fn terminate(&mut self, ordinal: usize) {
        let Some(pod) = self
            .pods
            .get_mut(&ordinal)
            .filter(|pod| pod.killed_at.is_none())
        else {
            return;
        };
        let Some(process) = &pod.process else {
            return self.delete(ordinal);
        };
        // PID 1 ignores the signal until the server has replaced the shell.
        process.wait_first_line(LIMIT);
        pod.killed_at = Some(Instant::now() + GRACE_PERIOD);
        // SAFETY: the call takes only numbers, and the child has not been reaped.
        unsafe { libc::kill(process.pid().cast_signed(), libc::SIGTERM) };
    }

    /// Updates the scale, the links and the DNS records. The records include the alias `etcd`,
    /// because the docker compose file uses that service name.
    fn publish(&self) {
        let has = |fault| self.faults.contains(&fault);
        self.site.publish_scale(
            &self.name,
            (!has(Fault::ApiServerDown)).then_some(self.replicas),
        );
        for (&low, one) in &self.pods {
            for (&high, other) in self.pods.range(low + 1..) {
                let cut = (low + 1..=high).any(|at| has(Fault::Partition(at)));
                self.site.network.links().set_both(
                    one.host,
                    other.host,
                    Rule {
                        cut,
                        ..Rule::default()
                    },
                );
            }
        }
        if !has(Fault::StaleDns) {
            let domain = DOMAIN.replace(NAME, &self.name);
            let listed = self.ordinals().filter(|it| !has(Fault::PartialDns(*it)));
            let line = |it| {
                format!(
                    "{} {}.{domain} {domain} etcd\n",
                    self.address(it),
                    self.pod_name(it)
                )
            };
            self.site
                .publish_records(&self.name, listed.map(line).collect());
        }
    }
}
