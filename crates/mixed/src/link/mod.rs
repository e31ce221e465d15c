//! The connections to one other member, and what this member knows about it.

pub(crate) mod acks;
pub(crate) mod http;
pub(crate) mod outbox;
pub(crate) mod probe;

use self::{
    acks::Acks,
    http::Http,
    outbox::Outbox,
    probe::{Kind, Status},
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use sternpost_proto::etcdlog::Message;
use sternpost_raft::peer::{Caller, Dial, PeerError};
use tokio::sync::{Notify, broadcast, watch};
use tokio_util::sync::CancellationToken;

/// The number of responses to votes and reads that may wait for their callers.
const RESPONSES_MAX: usize = 64;
/// The maximum number of links. Real clusters are smaller, but a caller may claim any ID.
const LINKS_MAX: usize = 64;

/// The link to one member.
pub(crate) struct Link {
    /// Names this member in `from`, and the other one in `to`.
    pub(crate) caller: Caller,
    pub(crate) http: Http,
    pub(crate) status: watch::Sender<Status>,
    /// Notified when the member should be probed before the next regular time.
    pub(crate) recheck: Notify,
    pub(crate) outbox: Outbox,
    pub(crate) acks: watch::Sender<Acks>,
    /// The member's responses to requests for votes and read indexes.
    pub(crate) responses: broadcast::Sender<Message>,
    /// Cancelled when the member is removed, or mixed mode ends.
    pub(crate) closed: CancellationToken,
}

impl Link {
    pub(crate) fn id(&self) -> u64 {
        self.caller.to
    }

    /// The caller of the other member's messages.
    pub(crate) fn remote(&self) -> Caller {
        Caller::new(self.caller.cluster_id, self.caller.to, self.caller.from)
    }

    pub(crate) fn runs_etcd(&self) -> bool {
        self.status.borrow().kind == Kind::Etcd
    }

    /// Queues a message for an etcd member. After an error, the member has not received it.
    pub(crate) fn send(&self, mut message: Message) -> Result<(), PeerError> {
        let status = self.status.borrow();
        if status.kind != Kind::Etcd {
            return Err(PeerError::Unreachable("it no longer runs etcd".into()));
        }
        (message.from, message.to) = (self.caller.from, self.caller.to);
        self.outbox.send(&message, status.is_active)
    }
}

/// The links to all other members.
pub(crate) struct Links {
    pub(crate) dial: Arc<dyn Dial>,
    /// This member's peer URLs, separated by commas.
    pub(crate) own_urls: String,
    pub(crate) all: Mutex<BTreeMap<u64, Arc<Link>>>,
    /// Notified when a link was added.
    pub(crate) added: Notify,
    /// Notified after each probe.
    pub(crate) probed: Notify,
}

impl Links {
    /// The link to the member `caller.to`. A new one connects to `urls`. Returns `None` if there are
    /// too many links.
    pub(crate) fn ensure(&self, caller: Caller, urls: &[String]) -> Option<Arc<Link>> {
        let mut all = self.all.lock();
        if !all.contains_key(&caller.to) && all.len() < LINKS_MAX {
            let link = Link {
                caller,
                http: Http::new(self.dial.clone(), urls, Some((caller, &self.own_urls))),
                status: watch::Sender::default(),
                recheck: Notify::new(),
                outbox: Outbox::default(),
                acks: watch::Sender::default(),
                responses: broadcast::Sender::new(RESPONSES_MAX),
                closed: CancellationToken::new(),
            };
            all.insert(caller.to, Arc::new(link));
            self.added.notify_one();
        }
        all.get(&caller.to).cloned()
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Link>> {
        self.all.lock().get(&id).cloned()
    }

    /// Closes the links to the members for which `is_gone` is true.
    pub(crate) fn close(&self, is_gone: impl Fn(u64) -> bool) {
        for (_, link) in self.all.lock().extract_if(.., |id, _| is_gone(*id)) {
            link.closed.cancel();
            link.outbox.detach();
            link.status.send_replace(Status::gone());
        }
    }
}
