//! A test network on this machine. A test can cut its links, or make them slow or lossy.
//!
//! Every host is a network namespace with a TUN device. A thread acts as the switch between the
//! devices: it reads each packet and forwards, delays or drops it according to the rule for the
//! link. The hosts use the kernel's TCP stack. The test itself runs on a host, too, so that its
//! clients can be cut off like any member:
//!
//! ```text
//! Network::run(Protocol::Ipv4, 3, seed, |network| {
//!     // Cut the link between members 1 and 2.
//!     network.links().set_both(1, 2, Rule::CUT);
//! })
//! ```
//!
//! Namespaces and devices disappear when the process ends.

mod device;
pub mod dns;
pub mod links;
mod switch;

use device::Device;
pub use device::{Protocol, isolate_thread};
use links::Links;
use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// Number of the host that the test runs on. Members are numbered from 1.
pub const CLIENTS: u8 = 100;

/// The hosts and the switch between them. Dropping it stops the switch.
pub struct Network {
    protocol: Protocol,
    hosts: Vec<Host>,
    links: Arc<Links>,
    stop: Arc<AtomicBool>,
    switch: Option<JoinHandle<()>>,
}

struct Host {
    number: u8,
    namespace: File,
}

impl Network {
    /// Creates a network with one host for each member, and runs a scenario in it. The scenario's
    /// thread, and the threads that it starts, run on the clients' host.
    ///
    /// # Errors
    /// When network namespaces or TUN devices are not available. They require root and Linux.
    ///
    /// # Panics
    /// When the scenario panics.
    pub fn run<T: Send>(
        protocol: Protocol,
        members: u8,
        seed: u64,
        scenario: impl FnOnce(&Arc<Self>) -> T + Send,
    ) -> Result<T, String> {
        std::thread::scope(|scope| {
            let run = scope.spawn(|| Ok(scenario(&Self::create(protocol, members, seed)?)));
            match run.join() {
                Ok(result) => result,
                Err(panic) => std::panic::resume_unwind(panic),
            }
        })
    }

    /// Reports that a test was skipped because there is no test network.
    ///
    /// # Panics
    /// As [`sternpost_size::skip`].
    pub fn missing(why: &str) {
        sternpost_size::skip(&format!("cut and slow links: no test network: {why}"));
    }

    /// Creates the hosts and the switch, and moves the calling thread to the clients' host.
    fn create(protocol: Protocol, members: u8, seed: u64) -> Result<Arc<Self>, String> {
        let mut devices = vec![Device::create(protocol, CLIENTS)?];
        let mut hosts = Vec::new();
        for number in 1..=members {
            let made = std::thread::spawn(move || {
                Ok::<_, String>((Device::create(protocol, number)?, device::namespace()?))
            });
            let (device, namespace) = made.join().map_err(|_| "cannot create a host")??;
            devices.push(device);
            hosts.push(Host { number, namespace });
        }
        let links = Arc::new(Links::default());
        let stop = Arc::new(AtomicBool::new(false));
        let switch = switch::Switch::new(devices, Arc::clone(&links), seed);
        let stopped = Arc::clone(&stop);
        Ok(Arc::new(Self {
            protocol,
            hosts,
            links,
            stop,
            switch: Some(std::thread::spawn(move || switch.run(&stopped))),
        }))
    }

    /// The rules of all links.
    #[must_use]
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// The address of a host, formatted for use in a URL.
    #[must_use]
    pub fn address(&self, number: u8) -> String {
        match self.protocol {
            Protocol::Ipv4 => device::ipv4(number).to_string(),
            Protocol::Ipv6 => format!("[{}]", device::ipv6(number)),
        }
    }

    /// Runs `work` on a host. The threads that it starts run there too.
    ///
    /// # Panics
    /// When the host does not exist, or `work` panics.
    pub fn on_host<T: Send>(&self, number: u8, work: impl FnOnce() -> T + Send) -> T {
        let namespace = self.namespace(number);
        std::thread::scope(|scope| {
            let thread = scope.spawn(move || device::enter(namespace).map(|()| work()));
            let result = thread.join().expect("the work doesn't panic");
            result.expect("the test may enter its own hosts")
        })
    }

    /// A descriptor of the host's network namespace, with which a process can enter it.
    ///
    /// # Panics
    /// When the host does not exist.
    #[must_use]
    pub fn namespace(&self, number: u8) -> RawFd {
        let host = self.hosts.iter().find(|host| host.number == number);
        host.expect("hosts are numbered from 1")
            .namespace
            .as_raw_fd()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(switch) = self.switch.take() {
            let _ = switch.join();
        }
    }
}
