//! Compares this member's [`Facts`] with those of the etcd members, while all go on applying entries.

use crate::{
    facts::Facts,
    inbound::Local,
    link::{Link, http::Http},
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use sternpost_proto::internal::MemberRecord;
use tokio::time::{Instant, timeout};

/// How long a member may take to report its facts, and the leader to report its commit index.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a member's facts could not be read. It doubles each time, because etcd logs each
/// certificate that it refuses.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// After this many failures in a row, the member is not just starting.
const WARN_AFTER_FAILURES: u32 = 4;

/// The result of a round.
#[derive(Debug, PartialEq, Eq)]
pub enum Agreement {
    /// No difference is known.
    Holds,
    /// etcd members run, but the facts of none can be read.
    Unknown,
    /// A member differs from this one, as the text says. Either may be wrong.
    Disputed(String),
    /// A majority of the voters differ from this member.
    Outvoted(String),
}

/// The comparisons so far.
pub struct Comparison {
    local: Arc<Local>,
    etcds: BTreeMap<u64, Etcd>,
}

/// An etcd member.
struct Etcd {
    link: Arc<Link>,
    client: Http,
    /// The last difference. It stays until the two have matched at the same entry, because entries
    /// that are applied during a comparison can hide it.
    difference: Option<String>,
    failures: u32,
    next_attempt: Instant,
}

impl Comparison {
    pub(crate) fn new(local: Arc<Local>) -> Self {
        let etcds = BTreeMap::new();
        Self { local, etcds }
    }

    /// Compares with each etcd member that is active.
    pub async fn round(&mut self) -> Agreement {
        let members = self.local.node.reads().view().members().to_vec();
        self.etcds
            .retain(|_, it| it.link.runs_etcd() && !it.link.closed.is_cancelled());
        for (id, record) in &members {
            self.follow(id.0, record);
        }
        let active = self.etcds.values_mut().filter(|it| it.is_active());
        join_all(active.map(|etcd| etcd.compare(&self.local))).await;
        let differs = |id| {
            self.etcds
                .get(&id)
                .is_some_and(|it| it.difference.is_some())
        };
        let voters = members.iter().filter(|(_, record)| !record.is_learner);
        let against = voters.clone().filter(|(id, _)| differs(id.0)).count();
        let mut active = self.etcds.values().filter(|it| it.is_active()).peekable();
        match self.etcds.values().find_map(|it| it.difference.clone()) {
            Some(text) if 2 * against > voters.count() => Agreement::Outvoted(text),
            Some(text) => Agreement::Disputed(text),
            None if active.peek().is_some() && active.all(Etcd::is_unreadable) => {
                Agreement::Unknown
            }
            None => Agreement::Holds,
        }
    }

    /// Notes the client URLs of a member, if it runs etcd.
    fn follow(&mut self, id: u64, record: &MemberRecord) {
        let links = &self.local.links;
        let Some(link) = links.get(id).filter(|link| link.runs_etcd()) else {
            return;
        };
        let etcd = self.etcds.entry(id).or_insert_with(|| Etcd {
            link,
            client: Http::new(links.dial.clone(), &[], None),
            difference: None,
            failures: 0,
            next_attempt: Instant::now(),
        });
        etcd.client.urls.lock().listed = record.client_urls.clone();
    }
}

impl Etcd {
    fn is_active(&self) -> bool {
        self.link.status.borrow().is_active
    }

    fn is_unreadable(&self) -> bool {
        self.failures >= WARN_AFTER_FAILURES
    }

    async fn compare(&mut self, local: &Local) {
        if Instant::now() < self.next_attempt {
            return;
        }
        let Err(error) = self.try_compare(local).await else {
            return self.failures = 0;
        };
        let pause = PAUSE_MIN.saturating_mul(2u32.saturating_pow(self.failures));
        self.next_attempt = Instant::now() + pause.min(PAUSE_MAX);
        self.failures += 1;
        if self.failures == WARN_AFTER_FAILURES {
            tracing::warn!(
                member = format!("{:x}", self.link.id()),
                %error,
                "can't read /metrics and /health at the client URL of an etcd member, so only HashKV can reveal a difference"
            );
        }
    }

    async fn try_compare(&mut self, local: &Local) -> anyhow::Result<()> {
        let (id, node) = (self.link.id(), &local.node);
        let before = Facts::of(&node.reads().view());
        // etcd may read its revision before its index. Only in a second reading is the revision
        // certain to be newer than the index of the first.
        for is_certain in [false, true] {
            let reading = Facts::of_etcd(id, &self.client, &self.link.http);
            let theirs = timeout(ANSWER_TIMEOUT, reading).await??;
            let caught_up = timeout(ANSWER_TIMEOUT, node.read_index());
            if theirs.index < before.index || !matches!(caught_up.await, Ok(Ok(()))) {
                break;
            }
            let after = Facts::of(&node.reads().view());
            let Some(text) = theirs.difference(&before, &after) else {
                self.difference.take_if(|_| after.index == before.index);
                break;
            };
            if is_certain {
                let index = after.index;
                self.difference = Some(format!(
                    "at entry {index}, the etcd member {id:x} differs: {text}"
                ));
            }
        }
        Ok(())
    }
}
