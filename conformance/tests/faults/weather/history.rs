//! The requests of a trial, and the gaps and wrong answers in them.

use chrono::Utc;
use std::fmt;
use std::ops::Range;
use std::time::{Duration, Instant};
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Method {
    Put {
        key: usize,
        bytes: usize,
    },
    Get,
    /// A get for the member that the fault has hit. It may fail, but must not be stale.
    Probe,
}

#[derive(Debug)]
pub struct Request {
    pub method: Method,
    pub member: usize,
    pub begun: Instant,
    pub ended: Instant,
    pub revision: Result<i64, Status>,
}

/// Requests in the order in which they ended.
pub struct History {
    begun: Instant,
    requests: Vec<Request>,
}

/// The effect of an environment and a fault on clients.
pub struct Outage {
    /// The longest time without a successful put.
    pub puts: Gap,
    /// The longest time without a successful get.
    pub gets: Gap,
    /// The time from the fault until each running member has answered a new request.
    pub last_member: Gap,
    pub failed_requests: usize,
}

#[derive(Clone, Copy)]
pub struct Gap {
    pub length: Duration,
    /// Whether service returned after the fault. If not, the gap counts until the load's end.
    has_ended: bool,
}

impl History {
    pub fn begin() -> Self {
        Self {
            begun: Instant::now(),
            requests: Vec::new(),
        }
    }

    pub fn push(&mut self, request: Request) {
        self.requests.push(request);
    }

    /// Measures the outage. `observed` runs from the fault to the load's end.
    pub fn outage(&self, observed: &Range<Instant>, running: &[usize]) -> Outage {
        let served = running
            .iter()
            .map(|nth| self.first_success(observed, |it| it.member == *nth));
        let last = served
            .collect::<Option<Vec<_>>>()
            .and_then(|all| all.into_iter().max());
        let has_failed = |it: &&Request| it.method != Method::Probe && it.revision.is_err();
        Outage {
            puts: self.longest_gap(observed, |it| matches!(it.method, Method::Put { .. })),
            gets: self.longest_gap(observed, |it| it.method == Method::Get),
            last_member: Gap {
                length: last.unwrap_or(observed.end) - observed.start,
                has_ended: last.is_some(),
            },
            failed_requests: self.requests.iter().filter(has_failed).count(),
        }
    }

    /// No response may have a lower revision than one that ended before its request began.
    pub fn assert_nothing_stale(&self) {
        for (request, revision) in self.successes() {
            let mut earlier = self.successes().filter(|(it, _)| it.ended < request.begun);
            let newer = earlier.find(|(_, known)| *known > revision);
            assert!(newer.is_none(), "{request:?} is stale after {newer:?}");
        }
    }

    /// A list of all keys must have each acknowledged put, at its revision.
    pub fn assert_nothing_lost(&self, list: &pb::RangeResponse) {
        for (request, revision) in self.successes() {
            if let Method::Put { key, .. } = request.method {
                let key = key.to_string();
                let stored = list.kvs.iter().find(|it| it.key == key.as_bytes());
                let stored = stored.map(|it| (it.mod_revision, it.version));
                assert_eq!(stored, Some((revision, 1)), "lost or repeated: {request:?}");
            }
        }
    }

    /// A line for the fault and for each request, with the time of day as in the members' logs.
    pub fn describe(&self, fault: Instant, victim: usize) -> String {
        let time = |at: Instant| (Utc::now() - at.elapsed()).format("%T%.3f");
        let mut lines = vec![format!("{} m{victim} FAULT\n", time(fault))];
        lines.extend(self.requests.iter().map(|it| {
            let (begun, took) = (time(it.begun), it.ended - it.begun);
            let result = it.revision.as_ref().map_err(Status::message);
            format!(
                "{begun} m{} {:?} {took:.1?} {result:?}\n",
                it.member, it.method
            )
        }));
        lines.sort();
        lines.concat()
    }

    fn longest_gap(&self, observed: &Range<Instant>, counts: fn(&Request) -> bool) -> Gap {
        let ends = self.successes().filter(|(it, _)| counts(it));
        let ends = ends.map(|(it, _)| it.ended.min(observed.end));
        let (mut length, mut previous) = (Duration::ZERO, self.begun);
        for end in ends.chain([observed.end]) {
            (length, previous) = (length.max(end - previous), end);
        }
        Gap {
            length,
            has_ended: self.first_success(observed, counts).is_some(),
        }
    }

    fn first_success(
        &self,
        within: &Range<Instant>,
        counts: impl Fn(&Request) -> bool,
    ) -> Option<Instant> {
        let mut requests = self.successes().map(|(it, _)| it);
        let first = requests.find(|it| counts(it) && it.begun >= within.start);
        first.map(|it| it.ended).filter(|at| within.contains(at))
    }

    fn successes(&self) -> impl Iterator<Item = (&Request, i64)> {
        self.requests
            .iter()
            .filter_map(|it| Some((it, *it.revision.as_ref().ok()?)))
    }
}

impl Outage {
    pub fn has_ended(&self) -> bool {
        self.gaps().iter().all(|gap| gap.has_ended)
    }

    /// By how many election timeouts the worst gap exceeds 1.5 times etcd's. Only the gaps that etcd
    /// has ended count.
    pub fn excess_over(&self, etcd: &Self, election: Duration) -> f64 {
        let pairs = self.gaps().into_iter().zip(etcd.gaps());
        let excess = |(ours, theirs): (Gap, Gap)| {
            if !ours.has_ended {
                return f64::INFINITY;
            }
            (ours.length.as_secs_f64() - 1.5 * theirs.length.as_secs_f64()) / election.as_secs_f64()
        };
        let ended = pairs.filter(|(_, theirs)| theirs.has_ended);
        ended.map(excess).fold(f64::NEG_INFINITY, f64::max)
    }

    fn gaps(&self) -> [Gap; 3] {
        [self.puts, self.gets, self.last_member]
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, gap) in ["puts", "gets", "last member"].iter().zip(self.gaps()) {
            let sign = if gap.has_ended { "" } else { ">" };
            write!(f, "{name} {sign}{:.1}s, ", gap.length.as_secs_f64())?;
        }
        write!(f, "{} failed", self.failed_requests)
    }
}
