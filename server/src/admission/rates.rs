//! Enforces the rates of `sternpost limit` on this member, by delaying requests.
//!
//! The size of a read is known only afterwards. So a read pays in advance as much as the previous one
//! has cost, and settles the difference later. Otherwise all waiting reads would start together.
//!
//! Health checks get a single key, and must not wait for the debt of a list. So a rule on reads has two
//! rates: one for single keys, and one for ranges.

use super::{FairQueue, Flow, QUANTUM, Window};
use crate::{actor::Actor, error::ApiError, member::Member};
use parking_lot::{Mutex, RwLock};
use scopeguard::guard;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use sternpost_inspect::{ClientName, is_within, overlaps, rules};
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::sternpostpb::{LimitRule, limit_rule::Kind};
use sternpost_storage::{ReadHandle, Rights};
use tokio::time::{Instant, sleep};

/// An idle client may use this much time's worth of its rate at once.
const BURST: Duration = Duration::from_secs(1);
/// How soon a waiting request notices a refund, a change of its rule, or a shutdown.
const RECHECK: Duration = Duration::from_millis(100);
/// The least time between two warnings about a rule.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The rates that are in force.
#[derive(Default)]
pub struct Rates {
    has_any: AtomicBool,
    all: RwLock<Vec<Arc<Rate>>>,
    /// The weight of the requests that wait: all, and by rate, client and lane.
    backlogs: Mutex<HashMap<Vec<u64>, u64>>,
}

struct Rate {
    rule: LimitRule,
    client: Option<ClientName>,
    is_for_gets: bool,
    /// Only its holder waits for the bucket, so flows share the rate fairly.
    line: Arc<FairQueue>,
    bucket: Mutex<Bucket>,
}

struct Bucket {
    /// When everything that has passed is paid off.
    paid_off: Instant,
    last_read_bytes: u64,
    next_warning: Instant,
}

/// The rates that a request has to pass.
#[derive(Default)]
pub struct Charges(Vec<Charge>);

struct Charge {
    rate: Arc<Rate>,
    flow: Flow,
    /// The number of the request's operations that the rule covers.
    operations: u64,
    /// The bytes that a read has paid in advance.
    advance: u64,
    /// Whether the request also covers keys without the prefix. It then pays one burst at most.
    is_wider: bool,
}

impl Rates {
    /// Adopts the newest rules. A rule that hasn't changed keeps its state.
    pub fn update(&self, reads: &ReadHandle) {
        let (mut all, view) = (self.all.write(), reads.view());
        let rules = view.limits().rules();
        all.retain(|rate| rules.contains(&rate.rule));
        for rule in rules {
            match rule.kind() {
                _ if all.iter().any(|it| it.rule == *rule) => {}
                Kind::Writes => all.push(Rate::new(rule, false)),
                Kind::ReadBytes => all.extend([Rate::new(rule, false), Rate::new(rule, true)]),
                Kind::QuotaBytes | Kind::QuotaKeys | Kind::Unknown => {}
            }
        }
        self.has_any.store(!all.is_empty(), Relaxed);
    }

    /// Counts a waiting request, unless its four backlogs add up to `max`. So a lane can take a quarter
    /// of `max`, a client a third and a rate half, and each leaves room for the others.
    /// A client's first request always gets a place.
    fn join(&self, path: [u64; 3], weight: u64, max: u64) -> Option<impl Drop> {
        let add = move |change: u64| {
            let mut backlogs = self.backlogs.lock();
            [0, 1, 2, 3].map(|depth| {
                let before = backlogs.remove(&path[..depth]).unwrap_or(0);
                let after = before.wrapping_add(change);
                backlogs.extend((after > 0).then(|| (path[..depth].to_vec(), after)));
                before
            })
        };
        let [all, rate, client, lane] = add(weight);
        let place = guard((), move |()| _ = add(weight.wrapping_neg()));
        (client == 0 || all + rate + client + lane < max).then_some(place)
    }
}

impl Charges {
    /// The rates of this kind that cover a request. `spans` lists its keys, each with its range end.
    pub fn of<'a, I: IntoIterator<Item = (&'a [u8], &'a [u8])>>(
        member: &Member,
        actor: &Actor,
        kind: Kind,
        spans: impl FnOnce() -> I,
    ) -> Self {
        if !member.rates.has_any.load(Relaxed) {
            return Self::default();
        }
        Self::find(member, actor, kind, &Vec::from_iter(spans()))
    }

    fn find(member: &Member, actor: &Actor, kind: Kind, spans: &[(&[u8], &[u8])]) -> Self {
        let Actor::Client(client) = actor else {
            return Self::default();
        };
        let caller = client.caller(member.node.reads().view().auth());
        let all = member.rates.all.read();
        let is_get = kind == Kind::ReadBytes && spans.iter().all(|(_, end)| end.is_empty());
        let rates = all.iter().filter(|rate| {
            (rate.rule.kind(), rate.is_for_gets) == (kind, is_get)
                && rate.client.as_ref().is_none_or(|it| caller.has_name(it))
        });
        let charges = rates.filter_map(|rate| {
            let prefix = &rate.rule.prefix;
            let covered = spans.iter().filter(|(key, end)| overlaps(prefix, key, end));
            let operations = covered.count().max(usize::from(prefix.is_empty())) as u64;
            let in_force = || rules::in_force(&rate.rule, all.iter(), |it| &it.rule);
            (operations > 0 && in_force()?.rule == rate.rule).then(|| Charge {
                rate: rate.clone(),
                flow: Flow::of(member, actor, spans.first().map_or(&[], |span| span.0)),
                operations,
                advance: 0,
                is_wider: !spans.iter().all(|(key, end)| is_within(prefix, key, end)),
            })
        });
        Self(charges.collect())
    }

    /// A request that will be denied must not use up a rate that other clients share.
    pub fn shared_only_if<E>(
        mut self,
        member: &Member,
        actor: &Actor,
        check: impl FnOnce(&Rights<'_>) -> Result<(), E>,
    ) -> Self
    where
        ApiError: From<E>,
    {
        if !self.is_empty() && member.check_permission(actor, check).is_err() {
            self.0.retain(|charge| charge.rate.client.is_some());
        }
        self
    }

    /// Whether no rate covers the request.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits until all rates let a request of this weight pass. Only the client's deadline limits the
    /// wait. Fails if its own backlog is too long.
    pub async fn wait(&mut self, member: &Member, weight: u64) -> Result<(), ApiError> {
        for charge in &mut self.0 {
            // Boxed, so that this rare case doesn't enlarge the future of every request.
            Box::pin(charge.wait(member, weight)).await?;
        }
        Ok(())
    }

    /// Replaces the advance of a read with its size.
    pub fn settle(&mut self, bytes: impl Fn() -> usize) {
        for charge in &mut self.0 {
            charge.settle(bytes() as u64);
        }
    }
}

impl Charge {
    async fn wait(&mut self, member: &Member, weight: u64) -> Result<(), ApiError> {
        let (rates, rate, flow) = (&member.rates, self.rate.clone(), self.flow);
        if rate.line.used() == 0 && self.pay().is_ok() {
            return Ok(());
        }
        rate.warn();
        if rate.rule.only_warns {
            AdmissionEvent::RateWarned.count();
            return Ok(());
        }
        let path = [Arc::as_ptr(&rate) as u64, flow.client, flow.lane];
        let Some(_place) = rates.join(path, weight, member.memory_shares().pool / 2) else {
            AdmissionEvent::RateRefused.count();
            return Err(ApiError::RequestTooManyRequests);
        };
        AdmissionEvent::RateDelayed.count();
        let _turn = rate.line.enter(flow, 1, self.operations * QUANTUM).await;
        let in_force = || {
            let all = rates.all.read();
            let alike = all.iter().filter(|it| it.is_for_gets == rate.is_for_gets);
            rules::in_force(&rate.rule, alike, |it| &it.rule).cloned()
        };
        while let Some(current) = in_force() {
            self.rate = current;
            match self.pay() {
                Ok(()) => break,
                Err(_) if member.stopping.is_cancelled() => return Err(ApiError::Stopped),
                Err(missing) => sleep(missing.min(RECHECK)).await,
            }
        }
        Ok(())
    }

    /// Takes the request's amount from the bucket, or returns how long it has to wait.
    fn pay(&mut self) -> Result<(), Duration> {
        let (mut bucket, now) = (self.rate.bucket.lock(), Instant::now());
        if bucket.paid_off >= now + BURST {
            return Err(bucket.paid_off - (now + BURST));
        }
        let mut amount = self.operations;
        if self.rate.rule.kind() == Kind::ReadBytes {
            (amount, self.advance) = (bucket.last_read_bytes, bucket.last_read_bytes);
        }
        bucket.paid_off = bucket.paid_off.max(now) + self.rate.time_for(amount);
        Ok(())
    }

    fn settle(&mut self, mut bytes: u64) {
        if self.is_wider {
            bytes = bytes.min(self.rate.rule.limit);
        }
        let advance = std::mem::take(&mut self.advance);
        if advance > 0 {
            let mut bucket = self.rate.bucket.lock();
            bucket.paid_off =
                bucket.paid_off + self.rate.time_for(bytes) - self.rate.time_for(advance);
            if bytes > 0 {
                bucket.last_read_bytes = bytes;
            }
        }
    }
}

/// A read that fails or is cancelled gets its advance back.
impl Drop for Charge {
    fn drop(&mut self) {
        self.settle(0);
    }
}

impl Rate {
    fn new(rule: &LimitRule, is_for_gets: bool) -> Arc<Self> {
        Arc::new(Self {
            rule: rule.clone(),
            client: ClientName::parse(&rule.client),
            is_for_gets,
            line: FairQueue::new(Window::fixed(1)),
            bucket: Mutex::new(Bucket {
                paid_off: Instant::now(),
                last_read_bytes: rule.limit.max(1),
                next_warning: Instant::now(),
            }),
        })
    }

    fn time_for(&self, amount: u64) -> Duration {
        Duration::from_secs_f64(amount as f64 / self.rule.limit.max(1) as f64)
    }

    fn warn(&self) {
        let (mut bucket, now) = (self.bucket.lock(), Instant::now());
        if now >= bucket.next_warning {
            bucket.next_warning = now + WARNING_INTERVAL;
            drop(bucket);
            let (rule, enforced) = (rules::describe(&self.rule), !self.rule.only_warns);
            tracing::warn!(rule, enforced, "requests exceed a rate limit");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_backlog_leaves_room_for_other_lanes_clients_and_rates() {
        let (rates, mut places) = (Rates::default(), Vec::new());
        let mut fill = |path| {
            let before = places.len();
            places.extend(std::iter::from_fn(|| rates.join(path, 1, 1200)));
            places.len() - before
        };
        assert_eq!([fill([1, 1, 1]), fill([1, 1, 2])], [300, 75]);
        assert_eq!((3..100).map(|lane| fill([1, 1, lane])).sum::<usize>(), 25);
        assert_eq!(fill([1, 2, 1]), 100);
        assert_eq!(
            (3..10).map(|client| fill([1, client, 1])).sum::<usize>(),
            100
        );
        assert_eq!(fill([1, 10, 1]), 1, "a calm client is refused");
        assert_eq!(fill([2, 1, 1]), 150);
        drop(places);
        assert!(rates.backlogs.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_pays_for_its_size_afterwards() {
        let rule = LimitRule {
            kind: Kind::ReadBytes.into(),
            limit: 1000,
            ..LimitRule::default()
        };
        let rate = Rate::new(&rule, false);
        let read = || Charge {
            rate: rate.clone(),
            flow: Flow::default(),
            operations: 1,
            advance: 0,
            is_wider: false,
        };
        assert_eq!(read().pay(), Ok(()), "a cancelled read costs nothing");
        let mut first = read();
        assert_eq!((first.pay(), read().pay()), (Ok(()), Err(Duration::ZERO)));
        first.settle(5000);
        assert_eq!(read().pay(), Err(Duration::from_secs(4)));
    }
}
