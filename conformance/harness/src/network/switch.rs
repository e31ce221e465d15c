//! Forwards packets between the hosts according to the rules of the links.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use super::device::{Device, PACKET_MAX, is_dial, receiver};
use super::links::Links;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Number of packets read from one device before the next device is served.
const READ_BATCH: usize = 64;
/// The maximum number of packets in the delay queue. Further packets are dropped.
const DELAYED_MAX: usize = 20_000;
/// How often the switch checks whether it has to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A delayed packet: delivery time, sequence number (for packets with the same time), receiver and
/// content.
type DelayedPacket = Reverse<(Instant, u64, u8, Vec<u8>)>;

/// The switch.
pub struct Switch {
    devices: Vec<Device>,
    links: Arc<Links>,
    rng: StdRng,
    delayed: BinaryHeap<DelayedPacket>,
    /// The time at which a link with a bandwidth limit can send the next packet.
    free_at: BTreeMap<(u8, u8), Instant>,
    number: u64,
}

impl Switch {
    /// Creates a switch between these devices. The seed determines losses and delays.
    pub fn new(devices: Vec<Device>, links: Arc<Links>, seed: u64) -> Self {
        Self {
            devices,
            links,
            rng: StdRng::seed_from_u64(seed),
            delayed: BinaryHeap::new(),
            free_at: BTreeMap::new(),
            number: 0,
        }
    }

    /// Forwards packets until `stop` is set.
    pub fn run(mut self, stop: &AtomicBool) {
        let mut buffer = vec![0; PACKET_MAX];
        while !stop.load(Ordering::Relaxed) {
            self.wait();
            for nth in 0..self.devices.len() {
                for _ in 0..READ_BATCH {
                    let Some(length) = self.devices[nth].receive(&mut buffer) else {
                        break;
                    };
                    let from = self.devices[nth].number;
                    self.forward(from, &buffer[..length]);
                }
            }
            self.deliver_due();
        }
    }

    /// Waits until a packet arrives or a delayed one is due.
    fn wait(&self) {
        let due = self.delayed.peek().map(|Reverse(packet)| packet.0);
        let until_due = due.map(|at| at.saturating_duration_since(Instant::now()));
        let limit = until_due.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL);
        let mut waits: Vec<libc::pollfd> = self
            .devices
            .iter()
            .map(|device| libc::pollfd {
                fd: device.descriptor(),
                events: libc::POLLIN,
                revents: 0,
            })
            .collect();
        let count = libc::nfds_t::try_from(waits.len()).expect("hosts are few");
        let limit = libc::timespec {
            tv_sec: 0,
            tv_nsec: i64::from(limit.subsec_nanos()),
        };
        // SAFETY: `count` is the length of the array, and both outlive the call.
        unsafe {
            libc::ppoll(
                waits.as_mut_ptr(),
                count,
                &raw const limit,
                std::ptr::null(),
            )
        };
    }

    /// Applies the link's rule to a packet.
    fn forward(&mut self, from: u8, packet: &[u8]) {
        let Some(to) = receiver(packet) else {
            return;
        };
        let rule = self.links.rule(from, to);
        if rule.cut || rule.refuses_dials && is_dial(packet) || self.chance(rule.loss_percent) {
            return;
        }
        let copies = 1 + usize::from(self.chance(rule.duplicate_percent));
        for _ in 0..copies {
            let mut wait = rule.delay;
            if !rule.jitter.is_zero() {
                wait += rule.jitter.mul_f64(self.rng.random_range(0.0..1.0));
            }
            let mut at = Instant::now() + wait;
            if let Some(rate) = rule.bytes_per_sec {
                let free = self.free_at.entry((from, to)).or_insert(at);
                at = at.max(*free);
                let length = u64::try_from(packet.len()).unwrap_or(u64::MAX);
                *free = at + Duration::from_nanos(length * 1_000_000_000 / rate.max(1));
            }
            if wait.is_zero() && rule.bytes_per_sec.is_none() {
                self.deliver(to, packet);
            } else if self.delayed.len() < DELAYED_MAX {
                self.number += 1;
                let later = (at, self.number, to, packet.to_vec());
                self.delayed.push(Reverse(later));
            }
        }
    }

    fn chance(&mut self, percent: u32) -> bool {
        percent > 0 && self.rng.random_ratio(percent.min(100), 100)
    }

    fn deliver_due(&mut self) {
        let now = Instant::now();
        while let Some(Reverse(packet)) = self.delayed.peek() {
            if packet.0 > now {
                return;
            }
            if let Some(Reverse((_, _, to, packet))) = self.delayed.pop() {
                self.deliver(to, &packet);
            }
        }
    }

    fn deliver(&mut self, to: u8, packet: &[u8]) {
        if let Some(device) = self.devices.iter_mut().find(|device| device.number == to) {
            device.send(packet);
        }
    }
}
