//! Makes CPU time scarce for the members of one cluster, without taking it from other tests.

use std::io;
use std::path::Path;
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::process::Process;
use sternpost_conformance::skip;

/// Of the scheduler's period of 100 ms, as for a pod with a limit of `200m`.
const MEMBER_MICROS: u64 = 20_000;
/// The part of a core that stands for a busy host.
const HOST_MICROS: u64 = 40_000;
const NEIGHBOURS: usize = 2;
/// With the default weight of one thread, a group wouldn't get its quota on a busy machine.
const THREADS: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cpu {
    Free,
    /// Each member has a quota.
    Quota,
    /// All members share a core with processes that never wait.
    BusyNeighbours,
}

/// The cgroups of a cluster. They must outlive its members.
pub struct CpuLimits {
    cpu: Cpu,
    neighbours: Vec<Process>,
    groups: Vec<Group>,
}

impl CpuLimits {
    pub fn new(cpu: Cpu, members: usize) -> Self {
        let quotas = match cpu {
            Cpu::Free => Vec::new(),
            Cpu::Quota => vec![MEMBER_MICROS; members],
            Cpu::BusyNeighbours => vec![HOST_MICROS],
        };

        match quotas
            .into_iter()
            .map(|micros| Group::create(&[Limit::Cpu(micros), Limit::CpuWeight(THREADS)]))
            .collect::<io::Result<_>>()
        {
            Ok(groups) => Self {
                cpu,
                neighbours: Vec::new(),
                groups,
            },
            Err(error) => {
                skip(&format!("scarce CPU time: no cgroups: {error}"));
                Self::new(Cpu::Free, members)
            }
        }
    }

    /// The words before a member's command. Servers read their limits only when they start.
    pub fn launcher(&self, nth: usize) -> Vec<String> {
        match self.cpu {
            Cpu::Free => Vec::new(),
            Cpu::Quota => self.groups[nth].launcher(),
            Cpu::BusyNeighbours => {
                let pin = ["taskset".to_owned(), "-c".to_owned(), first_core()];
                [self.groups[0].launcher(), pin.into()].concat()
            }
        }
    }

    /// Starts the busy neighbours, if the cluster has any.
    pub fn start_neighbours(&mut self) {
        if self.cpu == Cpu::BusyNeighbours {
            let mut words = self.launcher(0);
            words.extend(["sh", "-c", "while :; do :; done"].map(str::to_owned));
            let (program, log) = (Path::new(&words[0]), Path::new("/dev/null"));
            let start = || Process::start(program, &words[1..], &[], log);
            self.neighbours.resize_with(NEIGHBOURS, start);
        }
    }
}

/// The number of the first core that this process may use.
fn first_core() -> String {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let (_, cores) = status
        .split_once("Cpus_allowed_list:\t")
        .expect("the status lists the cores");
    cores.chars().take_while(char::is_ascii_digit).collect()
}
